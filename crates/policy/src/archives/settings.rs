//! Reads the mover's `destination` lines from coordinatool.conf.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::path::Path;

use coordinatool_archive::posix;
use coordinatool_base::config::Setting;
use coordinatool_base::error::{Context, Result};
use coordinatool_config::keys::ArchiveKey;
use coordinatool_config::programs::PolicyEngineSetting;
use coordinatool_config::{Assignment, ConfigFile, Sources, apply_until_error, load};
use coordinatool_destinations::{Locations, configured_archives, configured_old_locations};
use coordinatool_system::files::read_whole;

const MAX_CONFIG_BYTES: u64 = 16 << 20;

pub(super) struct Settings {
    pub locations: Locations,
    /// The place of the first line that was not understood. It could be a mistyped `destination`.
    pub first_invalid_line: Option<String>,
}

/// The real environment and files.
struct EngineSources;

impl Sources for EngineSources {
    fn env(&self, name: &str) -> Option<OsString> {
        std::env::var_os(name)
    }

    fn file(&self, path: &Path) -> io::Result<Vec<u8>> {
        match read_whole(path, MAX_CONFIG_BYTES) {
            // A link shows that the site has a configuration, so this must not count as a missing default file.
            Err(error) if error.kind() == io::ErrorKind::NotFound && path.is_symlink() => {
                Err(io::Error::other(error))
            }
            result => result,
        }
    }
}

impl Settings {
    pub(super) fn load() -> Result<Self> {
        Self::read(&ConfigFile::choose(None, &EngineSources), &EngineSources)
    }

    /// An unknown key or a line that is not text is no error, but the first one is kept in
    /// `first_invalid_line`.
    fn read(file: &ConfigFile, sources: &dyn Sources) -> Result<Self> {
        let mut destinations = Vec::new();
        let mut old_destinations = Vec::new();
        let mut posix = posix::Options::default();
        let mut set = |PolicyEngineSetting::Archive(key), assignment: &Assignment| {
            let place = assignment.place.clone();
            match key {
                ArchiveKey::Destination(value) => destinations.push(Setting { place, value }),
                ArchiveKey::OldDestination(value) => old_destinations.push(Setting { place, value }),
                ArchiveKey::Format(format) => posix.format = Some(format.parse()?),
            }
            Ok(())
        };

        let mut skipped_lines = Vec::new();
        apply_until_error(load(file, sources), &mut set, &mut |warning| skipped_lines.push(warning.place))
            .context("cannot read the destinations")?;
        let first_invalid_line = skipped_lines.into_iter().next();

        // Unlike a mover, the engine can run without destinations, beside another copytool.
        let archives = if destinations.is_empty() {
            Vec::new()
        } else {
            // Only a mover's `--archive` option selects archive ids.
            let selected_ids = BTreeSet::new();
            configured_archives(&destinations, &selected_ids)?
        };
        let old = configured_old_locations(&old_destinations, &archives)?;
        Ok(Self { locations: Locations { archives, old, posix }, first_invalid_line })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct OneFile<'a>(&'a str);

    impl Sources for OneFile<'_> {
        fn env(&self, _: &str) -> Option<OsString> {
            None
        }

        fn file(&self, _: &Path) -> io::Result<Vec<u8>> {
            Ok(self.0.into())
        }
    }

    #[test]
    fn a_faulty_line_is_never_taken_for_the_absence_of_destinations() {
        let parse = |text: &str| {
            let file = ConfigFile { path: "conf".into(), is_default: false };
            let settings = Settings::read(&file, &OneFile(text)).ok()?;
            Some((settings.locations.archives.len(), settings.first_invalid_line))
        };
        assert_eq!(parse("host mds1\n"), Some((0, None)));
        assert_eq!(parse("\u{feff}destination 1 /a\r\ndestination 2 /b\r\n"), Some((2, None)));
        assert_eq!(parse("\ndestinaton 1 /a\n"), Some((0, Some("conf:2".to_owned()))));
        assert_eq!(parse("destination\n"), None);
        assert_eq!(parse("destination /a\n"), None);
    }
}
