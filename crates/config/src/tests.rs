//! Tests of the table of keys, and of the differences between the programs.

use std::ffi::OsString;
use std::fmt::Debug;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;

use coordinatool_base::config::suggest;

use crate::programs::{
    CommandLineSetting, DaemonSetting, MoverSetting, PolicyEngineSetting, Program, UserCommandSetting,
};
use crate::{ConfigFile, KEYS, KeySet, LoadEvent, Owner, Sources, find, load, nearest};

const SAMPLE: &str = include_str!("../../../conf/coordinatool.conf");
const MANUAL: &str = include_str!("../../../docs/reference/man/coordinatool.conf.5");

#[test]
fn keys_are_found_in_any_case_and_unique() {
    assert_eq!(find("Redis_HOST").map(|key| key.name), Some("redis_host"));
    assert_eq!(find("redis"), None);
    for (i, key) in KEYS.iter().enumerate() {
        assert!(KEYS[..i].iter().all(|other| other.name != key.name), "{}", key.name);
        assert_eq!(key.name, key.name.to_ascii_lowercase());
    }
}

/// The compiler checks that a program handles each key of its groups. This checks that each group has a program.
#[test]
fn every_key_is_read_by_the_programs_that_its_owner_names() {
    let clients = [
        CommandLineSetting::contains,
        UserCommandSetting::contains,
        MoverSetting::contains,
        PolicyEngineSetting::contains,
    ];
    for key in KEYS {
        let readers = match (DaemonSetting::contains(key.name), clients.iter().any(|reads| reads(key.name))) {
            (true, true) => Some(Owner::Both),
            (true, false) => Some(Owner::Server),
            (false, true) => Some(Owner::Client),
            (false, false) => None,
        };
        assert_eq!(readers, Some(key.owner), "{}", key.name);
    }
}

#[test]
fn every_key_is_in_the_sample_and_in_the_manual() {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    for key in KEYS {
        let in_sample = SAMPLE.lines().any(|line| {
            let line = line.trim_start_matches('#');
            line.strip_prefix(key.name).is_some_and(|rest| !rest.starts_with(is_word))
        });
        assert!(in_sample, "conf/coordinatool.conf lacks {}", key.name);
        let mut words = MANUAL.split(|c| !is_word(c));
        assert!(words.any(|word| word == key.name), "coordinatool.conf(5) lacks {}", key.name);
    }
}

fn assert_documented_defaults<P: KeySet + PartialEq + Debug>() {
    for (name, default) in P::defaults() {
        // The sample has `#key default`, and the manual has `key " (default)`.
        let in_sample = SAMPLE.lines().find_map(|line| line.strip_prefix(&format!("#{name} ")));
        let in_manual = MANUAL.split(&format!(" {name} \" (")).nth(1).and_then(|rest| rest.split(')').next());
        for text in in_sample.into_iter().chain(in_manual) {
            let documented = P::parse(name, &text.replace("\\-", "-")).unwrap();
            assert_eq!(documented.as_ref(), Ok(&default), "{name} {text}");
        }
    }
}

#[test]
fn the_sample_and_the_manual_show_the_declared_defaults() {
    assert_documented_defaults::<DaemonSetting>();
    assert_documented_defaults::<MoverSetting>();
}

#[test]
fn suggestions_are_limited_to_the_programs_own_keys() {
    let cases = [
        ("client_grace", Owner::Server, Some("client_grace_ms")),
        ("prot", Owner::Server, Some("port")),
        ("archive_on_host", Owner::Server, Some("archive_on_hosts")),
        ("max_archives", Owner::Client, Some("max_archive")),
        ("hal_sise", Owner::Server, None),
        ("something_else", Owner::Server, None),
    ];
    for (name, owner, want) in cases {
        assert_eq!(nearest(name, owner), want, "{name}");
    }
    assert_eq!(suggest::nearest("embeded", ["embedded", "none"]), Some("embedded"));
}

struct FakeSources<'a> {
    file: &'a [u8],
    variable: Option<(&'a str, &'a [u8])>,
}

impl Sources for FakeSources<'_> {
    fn env(&self, name: &str) -> Option<OsString> {
        let (_, value) = self.variable.filter(|(variable, _)| *variable == name)?;
        Some(OsString::from_vec(value.to_vec()))
    }

    fn file(&self, _: &Path) -> io::Result<Vec<u8>> {
        Ok(self.file.to_vec())
    }
}

#[derive(Debug, PartialEq)]
enum Outcome {
    Set,
    Silent,
    Warning,
    Error,
}

fn outcome<P: Program>(sources: &FakeSources<'_>) -> Outcome {
    match load::<P>(&ConfigFile::choose(None, sources), sources).as_slice() {
        [LoadEvent::Set(..)] => Outcome::Set,
        [] | [LoadEvent::OtherProgram(_)] => Outcome::Silent,
        [LoadEvent::Warning(_)] => Outcome::Warning,
        [LoadEvent::Error(_)] => Outcome::Error,
        _ => panic!("one line or variable must give at most one event"),
    }
}

/// Returns the outcomes for the daemon, the command line, a mover and the policy engine.
fn outcomes(sources: &FakeSources<'_>) -> [Outcome; 4] {
    [
        outcome::<DaemonSetting>(sources),
        outcome::<CommandLineSetting>(sources),
        outcome::<MoverSetting>(sources),
        outcome::<PolicyEngineSetting>(sources),
    ]
}

#[test]
fn each_program_treats_a_line_by_its_own_rules() {
    use Outcome::{Error, Set, Silent, Warning};
    let cases: [(&[u8], _); 12] = [
        (b"PORT 1", [Set, Set, Set, Silent]),
        (b"port 70000", [Error, Error, Error, Silent]),
        (b"tls yes", [Set, Set, Set, Silent]),
        (b"lease_ms x", [Error, Silent, Silent, Silent]),
        (b"hai_len x", [Silent, Silent, Error, Silent]),
        (b"local_socket x", [Error, Error, Silent, Silent]),
        (b"unknown 1", [Warning, Warning, Warning, Warning]),
        (b"unknown", [Warning, Warning, Warning, Warning]),
        (b"plain \xff", [Error, Warning, Warning, Warning]),
        (b"lease_ms", [Warning, Warning, Silent, Silent]),
        (b"destination", [Warning, Warning, Warning, Error]),
        (b"redis_host", [Set, Silent, Silent, Silent]),
    ];
    for (file, want) in cases {
        assert_eq!(outcomes(&FakeSources { file, variable: None }), want, "{}", file.escape_ascii());
    }
}

#[test]
fn a_program_reads_only_the_variables_of_its_own_keys() {
    use Outcome::{Error, Set, Silent};
    let cases: [(&str, &[u8], _); 4] = [
        ("COORDINATOOL_TLS_CA", b"", [Set, Set, Set, Silent]),
        ("COORDINATOOL_HOST", b"\xff", [Error, Error, Error, Silent]),
        ("COORDINATOOL_REDIS_PORT", b"x", [Error, Silent, Silent, Silent]),
        ("COORDINATOOL_CLIENT_ID", b"m1", [Silent, Silent, Set, Silent]),
    ];
    for (name, value, want) in cases {
        assert_eq!(outcomes(&FakeSources { file: b"", variable: Some((name, value)) }), want, "{name}");
    }
}
