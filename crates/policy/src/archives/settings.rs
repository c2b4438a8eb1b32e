//! Reads the mover's `destination` lines from coordinatool.conf.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use coordinatool_archive::posix;
use coordinatool_base::config::{CONF_ENV, DEFAULT_PATH, LineKind, decode, keys, lines};
use coordinatool_base::error::{Context, Result};
use coordinatool_destinations::{Locations, Setting, configured_archives, configured_old_locations};
use coordinatool_system::files::read_whole;

const MAX_CONFIG_BYTES: u64 = 16 << 20;

pub(super) struct Settings {
    pub locations: Locations,
    /// The place of the first line that was not understood. It could be a mistyped `destination`.
    pub first_invalid_line: Option<String>,
}

impl Settings {
    pub(super) fn load() -> Result<Self> {
        let custom_path = std::env::var_os(CONF_ENV).map(PathBuf::from);
        let path = custom_path.as_deref().unwrap_or(Path::new(DEFAULT_PATH));
        let is_optional = custom_path.is_none() && !path.is_symlink();
        match read_whole(path, MAX_CONFIG_BYTES) {
            Ok(text) => Self::parse(path, &text),
            Err(error) if error.kind() == ErrorKind::NotFound && is_optional => Self::parse(path, b""),
            Err(error) => {
                Err(error).with_context(|| format!("cannot read the destinations in {}", path.display()))
            }
        }
    }

    /// Reads only `destination`, `old_destination` and `archive_format`. An unknown key or a line that is not
    /// text is no error, but the first one is kept in `first_invalid_line`. `path` is only for messages.
    fn parse(path: &Path, text: &[u8]) -> Result<Self> {
        let mut destinations = Vec::new();
        let mut old_destinations = Vec::new();
        let mut posix = posix::Options::default();
        let mut first_invalid_line = None;

        // `key` is `None` for an unknown key.
        for line in lines(&decode(text)) {
            let file_and_line = format!("{}:{}", path.display(), line.number);
            let (key, value) = match line.kind {
                LineKind::Pair { key, value } => (keys::find(key), value),
                LineKind::Bare { key } => (keys::find(key), ""),
                LineKind::NotText => (None, ""),
            };

            match key.map(|key| key.name) {
                Some("destination") => {
                    destinations.push(Setting { place: file_and_line, value: value.to_owned() })
                }
                Some("old_destination") => {
                    old_destinations.push(Setting { place: file_and_line, value: value.to_owned() })
                }
                Some("archive_format") => {
                    posix.format = Some(value.parse().context(file_and_line)?);
                }
                // The HSM daemon and the movers validate the other keys.
                Some(_) => {}
                None => first_invalid_line = first_invalid_line.or(Some(file_and_line)),
            }
        }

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

    #[test]
    fn a_faulty_line_is_never_taken_for_the_absence_of_destinations() {
        let parse = |text: &str| {
            let settings = Settings::parse(Path::new("conf"), text.as_bytes()).ok()?;
            Some((settings.locations.archives.len(), settings.first_invalid_line))
        };
        assert_eq!(parse("host mds1\n"), Some((0, None)));
        assert_eq!(parse("\u{feff}destination 1 /a\r\ndestination 2 /b\r\n"), Some((2, None)));
        assert_eq!(parse("\ndestinaton 1 /a\n"), Some((0, Some("conf:2".to_owned()))));
        assert_eq!(parse("destination\n"), None);
        assert_eq!(parse("destination /a\n"), None);
    }
}
