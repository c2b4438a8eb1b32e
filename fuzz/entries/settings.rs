//! Fuzzes the parsers for the configuration files, keys and certificates of the daemon and its movers.

use std::cell::Cell;
use std::ffi::OsString;
use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use coordinatool_base::duration;
use coordinatool_cli::args::Options as ClientOptions;
use coordinatool_cli::settings::{Settings, SettingsSource};
use coordinatool_hsm_daemon::config::{Note, Sources, load};
use coordinatool_hsm_daemon::options::Options;
use coordinatool_tls::mover::psk::Psk;
use coordinatool_tls::pki::{Identity, Paths, Peer, Trust};

struct OneFile<'a> {
    text: &'a [u8],
    opened: Cell<usize>,
}

impl Sources for OneFile<'_> {
    fn env(&self, _: &str) -> Option<OsString> {
        None
    }

    fn file(&self, path: &Path) -> io::Result<Vec<u8>> {
        assert_eq!(path, Path::new("/f.conf"), "an unexpected file is opened");
        self.opened.set(self.opened.get() + 1);
        Ok(self.text.to_vec())
    }
}

impl SettingsSource for OneFile<'_> {
    fn variable(&self, _: &str) -> Option<OsString> {
        None
    }

    fn file(&self, path: &str) -> io::Result<Vec<u8>> {
        Sources::file(self, Path::new(path))
    }
}

/// Fuzzes the command line's parser for the configuration file.
pub fn client(data: &[u8]) {
    let around = OneFile { text: data, opened: Cell::new(0) };
    let options = ClientOptions { config: Some("/f.conf".into()), ..ClientOptions::default() };
    let mut problems = Vec::new();
    if let Err(problem) = Settings::resolve(&options, &around, &mut problems) {
        problems.push(problem);
    }
    let lines = data.split(|byte| *byte == b'\n').count();
    assert!(around.opened.get() == 1 && problems.len() <= lines + 1);
    assert!(problems.iter().all(|problem| !problem.to_string().contains('\n')));
}

/// Checks that a daemon configuration is accepted or rejected with valid line numbers, and that each message
/// is a single line.
pub fn config(data: &[u8]) {
    let sources = OneFile { text: data, opened: Cell::new(0) };
    let options = Options {
        config: Some(PathBuf::from("/f.conf")),
        lustre: Some("none".into()),
        fsname: Some("testfs0".into()),
        ..Options::default()
    };
    let lines = data.split(|byte| *byte == b'\n').count();
    let place = |text: &str| {
        let Some(rest) = text.strip_prefix("/f.conf:") else { return };
        let end = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
        let line: usize = rest[..end].parse().unwrap();
        assert!((1..=lines).contains(&line), "line {line} of {lines}");
    };
    match load(&options, &sources) {
        Ok(loaded) => {
            for note in &loaded.notes {
                let (Note::Info(text) | Note::Warn(text)) = note;
                place(text);
                assert!(!text.contains('\n'));
            }
            let again = load(&options, &sources).unwrap();
            assert_eq!(format!("{loaded:?}"), format!("{again:?}"));
        }
        Err(problems) => {
            assert!(!problems.0.is_empty());
            problems.to_string().lines().for_each(place);
        }
    }
}

/// Checks that a valid duration keeps its value when written in seconds, and that appending a term adds to
/// it.
pub fn duration(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let Some(time) = duration::parse(&text) else { return };
    let as_seconds = format!("{}.{:09}", time.as_secs(), time.subsec_nanos());
    assert_eq!(duration::parse(&as_seconds), Some(time));
    let has_unit = text.contains(|c: char| c.is_ascii_alphabetic());
    let expected = time.checked_add(Duration::from_secs(1)).filter(|_| has_unit);
    assert_eq!(duration::parse(&format!("{text} 1s")), expected);
}

/// Checks that neither a parsed key nor a parse error reveals the contents of the key file.
pub fn key(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    match Psk::parse(&text) {
        Ok(key) => {
            assert_eq!(key.id().len(), 16);
            assert!(key.server().is_ok() && key.client().is_ok());
            assert_eq!(Psk::parse(&text).unwrap().id(), key.id());
            let shown = format!("{key:?}");
            assert!(text.split_whitespace().all(|word| word.len() < 40 || !shown.contains(word)));
        }
        Err(why) => {
            let secret = |word: &&str| word.len() >= 16 && word.chars().all(|c| c.is_ascii_alphanumeric());
            let word = text.split_whitespace().filter(secret).find(|word| why.contains(word));
            assert_eq!(word, None, "{why}");
        }
    }
}

/// Checks that an untrusted peer certificate yields only names and a role that it contains, and that the
/// names are in lower case.
pub fn certificate(data: &[u8]) {
    let Ok(peer) = Peer::of(data) else { return };
    let text = String::from_utf8_lossy(data);
    if let Some(role) = peer.role {
        assert!(peer.is_ours && text.contains(role.uri()), "{peer:?}");
    }

    let lower_case_text = text.to_ascii_lowercase();
    assert!(peer.names.iter().all(|name| lower_case_text.contains(name)), "{peer:?}");
    assert!(peer.dns_names.is_subset(&peer.names), "{peer:?}");
}

/// Uses the input as the CA, certificate and key file. It must be accepted, or rejected with a single line
/// that names the file and does not reveal the key.
pub fn tls(data: &[u8]) {
    thread_local! {
        static FILE: (tempfile::TempDir, PathBuf) = {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("all.pem");
            (directory, path)
        };
    }
    FILE.with(|(_, path)| {
        let mut file = OpenOptions::new();
        let mut file = file.write(true).create(true).truncate(true).mode(0o600).open(path).unwrap();
        file.write_all(data).unwrap();
        let paths = Paths { authority: path.clone(), certificate: path.clone(), key: path.clone() };
        match Identity::load(&paths) {
            Ok(identity) => {
                identity.expires().unwrap();
                assert!(
                    identity.warnings(SystemTime::now()).iter().all(|line| !line.contains(char::is_control))
                );
                let _ = identity.server_config(&Trust::default());
                identity.client_config(&["host"], &Trust::default()).unwrap();
            }
            Err(error) => {
                let text = error.to_string();
                assert!(text.contains("all.pem") && !text.contains('\n'), "{text:?}");
                let lines = data
                    .split(|byte| *byte == b'\n')
                    .filter(|line| line.len() > 20 && !line.starts_with(b"-"));
                let shown =
                    |line: &[u8]| std::str::from_utf8(line).is_ok_and(|line| text.contains(line.trim()));
                assert!(!lines.into_iter().any(shown), "{text:?}");
            }
        }
    });
}
