//! Determines the destinations of each archive id from the command line and the configuration, and opens them.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use coordinatool_archive::posix::{self, Format, Posix};
use coordinatool_archive::{Archive, Destination};
use coordinatool_base::config::{LineKind, decode, lines, parse_int};
use coordinatool_lustre::mount::Mount;
use coordinatool_mover_link::Config;
pub use coordinatool_mover_link::Setting;
use coordinatool_system::files::read_whole;
use coordinatool_system::threads::spawn_detached;
use lustreapi_sys::abi::LL_HSM_MAX_ARCHIVES_PER_AGENT;

use crate::lustre_files::LustreFiles;

/// The protocol and liblustreapi store an archive id in an `int`.
const MAX_ARCHIVE_ID: u32 = i32::MAX as u32;
const MAX_CONFIG_BYTES: u64 = 1 << 20;
const IDENTITY_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Default, clap::Args)]
pub struct DestinationOptions {
    /// The archive: a directory or an s3:// URL. Give it twice for two copies. The default is the `destination`
    /// lines of coordinatool.conf
    #[arg(short = 'p', long, alias = "hsm_root", value_name = "LOCATION")]
    pub hsm_root: Vec<String>,
    /// Use only this archive id (repeatable); 0 means all
    #[arg(short = 'A', long, value_name = "ID", value_parser = clap::value_parser!(u32).range(..=i64::from(MAX_ARCHIVE_ID)))]
    pub archive: Vec<u32>,
    /// The directory layout of new copies: v1 or v2. The default is v2 for an archive that this mover found empty, and otherwise v1
    #[arg(short = 'F', long, value_name = "FORMAT")]
    pub archive_format: Option<Format>,
    /// Read `archive_path` and `archive_format` from this configuration file of lhsmtool_posix
    #[arg(short = 'C', long, value_name = "PATH")]
    pub config: Option<PathBuf>,
}

/// The configured archives.
pub struct Locations {
    pub archives: Vec<ArchiveLocation>,
    pub posix: posix::Options,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchiveLocation {
    /// Empty for all archive ids.
    pub ids: Vec<u32>,
    pub first: String,
    pub second: Option<String>,
}

impl ArchiveLocation {
    fn new(ids: Vec<u32>, locations: &[String]) -> Result<Self, String> {
        match locations {
            _ if locations.iter().any(String::is_empty) => Err("a destination is empty".to_owned()),
            [first, second] if is_same_location(first, second) => {
                Err("the two destinations of an archive must differ".to_owned())
            }
            [first] | [first, _] => Ok(Self { ids, first: first.clone(), second: locations.get(1).cloned() }),
            _ => Err("an archive can have at most two destinations".to_owned()),
        }
    }

    pub fn serves(&self, archive_id: u32) -> bool {
        self.ids.is_empty() || self.ids.contains(&archive_id)
    }

    pub fn all(&self) -> impl Iterator<Item = &str> {
        [&*self.first].into_iter().chain(self.second.as_deref())
    }
}

impl DestinationOptions {
    pub fn resolve(&self, config: &Config) -> Result<Locations, String> {
        // As in lhsmtool_posix, this file overrides the command line.
        let file = self.config.as_deref().map(CopytoolConfig::read).transpose()?.unwrap_or_default();
        let roots = file.path.map_or_else(|| self.hsm_root.clone(), |path| vec![path]);
        let mut posix = posix::Options::default();
        if let Some(Setting { place, value }) = &config.archive_format {
            posix.format = Some(value.parse().map_err(|error| format!("{place}: archive_format: {error}"))?);
        }
        posix.format = file.format.or(self.archive_format).or(posix.format);

        let mut ids: BTreeSet<u32> = self.archive.iter().copied().collect();
        if ids.contains(&0) {
            ids.clear();
        }
        let archives = if roots.is_empty() {
            configured_archives(&config.destinations, &ids)?
        } else {
            vec![
                ArchiveLocation::new(ids.into_iter().collect(), &roots)
                    .map_err(|error| format!("--hsm-root: {error}"))?,
            ]
        };
        if archives.iter().map(|archive| archive.ids.len()).sum::<usize>() > LL_HSM_MAX_ARCHIVES_PER_AGENT {
            return Err(format!("a mover can serve at most {LL_HSM_MAX_ARCHIVES_PER_AGENT} archive ids"));
        }
        Ok(Locations { archives, posix })
    }
}

/// Interprets the `destination` lines. `wanted` selects archive ids, or all if it is empty.
pub fn configured_archives(
    lines: &[Setting],
    wanted: &BTreeSet<u32>,
) -> Result<Vec<ArchiveLocation>, String> {
    let mut archives = BTreeMap::<u32, ArchiveLocation>::new();
    for Setting { place, value } in lines {
        let invalid = |error: String| format!("{place}: destination: {error}");
        let (id, location) = value.split_once([' ', '\t']).unwrap_or((value, ""));
        let location = location.trim();
        if !location.starts_with('/') && !is_url(location) {
            return Err(invalid(
                "expected an archive id, and an absolute path or an s3:// URL without quotes".to_owned(),
            ));
        }
        let id = parse_int(id, 1, MAX_ARCHIVE_ID.into()).map_err(invalid)? as u32;
        let earlier = archives.get(&id).into_iter().flat_map(ArchiveLocation::all);
        let locations: Vec<String> = earlier.chain([location]).map(str::to_owned).collect();
        archives.insert(id, ArchiveLocation::new(vec![id], &locations).map_err(invalid)?);
    }
    let missing = wanted.iter().find(|id| !archives.contains_key(id));
    if missing.is_some() || archives.is_empty() {
        let id = missing.unwrap_or(&1);
        return Err(format!(
            "archive {id} has no destination; add `destination {id} DIRECTORY` to coordinatool.conf, or use --hsm-root"
        ));
    }
    archives.retain(|id, _| wanted.is_empty() || wanted.contains(id));
    Ok(archives.into_values().collect())
}

impl Locations {
    pub fn of(&self, archive_id: u32) -> Option<&ArchiveLocation> {
        self.archives.iter().find(|archive| archive.serves(archive_id))
    }

    /// Opens an archive of the file system at `mount`. It need not be available.
    pub fn open(&self, archive: &ArchiveLocation, mount: &Mount) -> Result<Archive, String> {
        let files = LustreFiles::open(mount.path()).map_err(|error| error.to_string())?;
        let open = |location: &str| self.open_destination(location, mount.fsname());
        Ok(Archive::new(open(&archive.first)?, archive.second.as_deref().map(open).transpose()?, files))
    }

    /// Opens `location` if it is a directory and not a URL.
    pub(crate) fn open_directory(&self, location: &str) -> Option<Posix> {
        (!is_url(location)).then(|| Posix::new(Path::new(location), self.posix))
    }

    fn open_destination(&self, location: &str, fsname: &str) -> Result<Box<dyn Destination>, String> {
        match self.open_directory(location) {
            Some(directory) => Ok(Box::new(directory.for_file_system(fsname))),
            #[cfg(feature = "s3")]
            None => Ok(Box::new(coordinatool_archive_s3::S3::open(location, fsname)?)),
            #[cfg(not(feature = "s3"))]
            None => Err("a destination is a URL, but this mover was built without S3 support".to_owned()),
        }
    }
}

/// Also recognizes a symbolic link to a directory, and a bind mount of it.
pub fn is_same_location(one: &str, other: &str) -> bool {
    Path::new(one) == Path::new(other) || identity(one).is_some_and(|one| identity(other) == Some(one))
}

/// Returns the device and inode number. Gives up on a mount that hangs, so that the mover can start without it.
fn identity(path: &str) -> Option<(u64, u64)> {
    let (sender, receiver) = mpsc::channel();
    let path = path.to_owned();
    spawn_detached("identity", move || drop(sender.send(std::fs::metadata(path)))).ok()?;

    let stat = receiver.recv_timeout(IDENTITY_TIMEOUT).ok()?.ok()?;
    Some((stat.dev(), stat.ino()))
}

fn is_url(location: &str) -> bool {
    !location.starts_with('/') && location.contains("://")
}

fn unquote(text: &str) -> &str {
    ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote)).unwrap_or(text)
}

/// The file of `lhsmtool_posix --config`, which has one `KEY: VALUE` per line.
#[derive(Debug, Default, PartialEq)]
pub struct CopytoolConfig {
    path: Option<String>,
    format: Option<Format>,
}

impl CopytoolConfig {
    fn read(path: &Path) -> Result<Self, String> {
        let name = path.display();
        let text =
            read_whole(path, MAX_CONFIG_BYTES).map_err(|error| format!("cannot read {name}: {error}"))?;
        Self::parse(&text).map_err(|error| format!("{name}:{error}"))
    }

    /// An error starts with the line number.
    pub fn parse(text: &[u8]) -> Result<Self, String> {
        let mut config = Self::default();
        for line in lines(&decode(text)) {
            let number = line.number;
            match line.kind {
                LineKind::Bare { key: "---" | "..." } => {}
                LineKind::Pair { key: "archive_path", value } => {
                    config.path = Some(unquote(value).to_owned())
                }
                LineKind::Pair { key: "archive_format", value } => {
                    config.format =
                        Some(unquote(value).parse().map_err(|error| format!("{number}: {error}"))?);
                }
                _ => {
                    return Err(format!(
                        "{number}: expected `archive_path: DIRECTORY` or `archive_format: FORMAT`; to choose another coordinatool.conf, set COORDINATOOL_CONF"
                    ));
                }
            }
        }
        Ok(config)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configured(text: &str, wanted: &[u32]) -> Result<Vec<ArchiveLocation>, String> {
        let setting =
            |(value, line): (&str, u32)| Setting { place: format!("conf:{line}"), value: value.into() };
        let lines: Vec<_> = text.lines().zip(1..).map(setting).collect();
        configured_archives(&lines, &wanted.iter().copied().collect())
    }

    #[test]
    fn lines_of_one_id_form_one_archive() {
        let second = Some("s3://b/c".into());
        let expected = ArchiveLocation { ids: vec![1], first: "/a b".into(), second };
        assert_eq!(configured("1 /a b\n2 /c\n1\ts3://b/c", &[1]), Ok(vec![expected]));
    }

    #[test]
    fn errors_name_the_line() {
        for (text, start) in [
            ("/a", "conf:1"),
            ("0 /a", "conf:1"),
            ("1 relative", "conf:1"),
            ("1 /a\n1 /a/", "conf:2"),
            ("1 /\n1 /..", "conf:2"),
            ("1 /a\n1 /b\n1 /c", "conf:3"),
            ("2 /a", "archive 1 has no destination"),
        ] {
            let error = configured(text, &[1]).unwrap_err();
            assert!(error.starts_with(start), "{text}: {error}");
        }
    }

    #[test]
    fn the_copytool_configuration_is_read_as_editors_save_it() {
        let config =
            CopytoolConfig::parse(b"\xef\xbb\xbf---\r\narchive_path: \"/a\" # x\r\narchive_format: v2");
        assert_eq!(config, Ok(CopytoolConfig { path: Some("/a".into()), format: Some(Format::V2) }));
        assert!(CopytoolConfig::parse(b"\nhost hsm1").unwrap_err().starts_with("2:"));
    }
}
