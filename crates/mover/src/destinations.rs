//! Determines the destinations of each archive id from the command line and the configuration files.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use coordinatool_archive::posix::{self, Format, InvalidFormat};
use coordinatool_base::config::{LineKind, Setting, decode, lines};
pub use coordinatool_destinations::configured_archives;
use coordinatool_destinations::{
    ArchiveLocation, ConfigError, InvalidLocations, Locations, MAX_ARCHIVE_ID, configured_old_locations,
};
use coordinatool_mover_link::Config;
use coordinatool_system::files::read_whole;
use lustreapi_sys::abi::LL_HSM_MAX_ARCHIVES_PER_AGENT;

const MAX_CONFIG_BYTES: u64 = 1 << 20;

#[derive(Debug, Default, clap::Args)]
pub struct DestinationOptions {
    /// The archive: a directory or an s3:// URL. Give it twice for two copies. The default is the
    /// `destination` lines of coordinatool.conf
    #[arg(short = 'p', long, alias = "hsm_root", value_name = "LOCATION")]
    pub hsm_root: Vec<String>,
    /// Use only this archive id (repeatable); 0 means all
    #[arg(short = 'A', long, value_name = "ID")]
    #[arg(value_parser = clap::value_parser!(u32).range(..=i64::from(MAX_ARCHIVE_ID)))]
    pub archive: Vec<u32>,
    /// The directory layout of new copies: v1 or v2. The default is v2 for an archive that this mover found
    /// empty, and otherwise v1
    #[arg(short = 'F', long, value_name = "FORMAT")]
    pub archive_format: Option<Format>,
    /// Read `archive_path` and `archive_format` from this configuration file of lhsmtool_posix
    #[arg(short = 'C', long, value_name = "PATH")]
    pub config: Option<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
pub enum DestinationError {
    #[error("cannot read {}: {source}", path.display())]
    UnreadableCopytoolConfig { path: PathBuf, source: io::Error },
    #[error("{}:{source}", path.display())]
    InvalidCopytoolConfig { path: PathBuf, source: CopytoolConfigError },
    #[error("{place}: archive_format: {source}")]
    InvalidFormat { place: String, source: InvalidFormat },
    #[error("--hsm-root: {0}")]
    InvalidRoots(#[from] InvalidLocations),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("a mover can serve at most {LL_HSM_MAX_ARCHIVES_PER_AGENT} archive ids")]
    TooManyArchiveIds,
}

impl DestinationOptions {
    pub fn resolve(&self, config: &Config) -> Result<Locations, DestinationError> {
        // As in lhsmtool_posix, the file of `--config` overrides the command line.
        let file = self.config.as_deref().map(CopytoolConfig::read).transpose()?.unwrap_or_default();
        let roots = file.path.map_or_else(|| self.hsm_root.clone(), |path| vec![path]);
        let format = file.format.or(self.archive_format).or(configured_format(config)?);

        // An empty set selects all archive ids.
        let mut ids: BTreeSet<u32> = self.archive.iter().copied().collect();
        if ids.contains(&0) {
            ids.clear();
        }

        let archives = if roots.is_empty() {
            configured_archives(&config.destinations, &ids)?
        } else {
            vec![ArchiveLocation::new(ids.into_iter().collect(), &roots)?]
        };
        if archives.iter().map(|archive| archive.ids.len()).sum::<usize>() > LL_HSM_MAX_ARCHIVES_PER_AGENT {
            return Err(DestinationError::TooManyArchiveIds);
        }
        let old = configured_old_locations(&config.old_destinations, &archives)?;
        Ok(Locations { archives, old, posix: posix::Options { format, ..posix::Options::default() } })
    }
}

fn configured_format(config: &Config) -> Result<Option<Format>, DestinationError> {
    let Some(Setting { place, value }) = &config.archive_format else { return Ok(None) };
    value.parse().map(Some).map_err(|source| DestinationError::InvalidFormat { place: place.clone(), source })
}

/// The file of `lhsmtool_posix --config`, which has one `KEY: VALUE` per line.
#[derive(Debug, Default, PartialEq)]
pub struct CopytoolConfig {
    path: Option<String>,
    format: Option<Format>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CopytoolConfigError {
    #[error("{line}: {source}")]
    InvalidFormat { line: usize, source: InvalidFormat },
    #[error(
        "{line}: expected `archive_path: DIRECTORY` or `archive_format: FORMAT`; to choose another \
         coordinatool.conf, set COORDINATOOL_CONF"
    )]
    UnknownLine { line: usize },
}

impl CopytoolConfig {
    fn read(path: &Path) -> Result<Self, DestinationError> {
        let text = read_whole(path, MAX_CONFIG_BYTES)
            .map_err(|source| DestinationError::UnreadableCopytoolConfig { path: path.to_owned(), source })?;
        Self::parse(&text)
            .map_err(|source| DestinationError::InvalidCopytoolConfig { path: path.to_owned(), source })
    }

    pub fn parse(text: &[u8]) -> Result<Self, CopytoolConfigError> {
        let mut config = Self::default();
        for line in lines(&decode(text)) {
            match line.kind {
                // The file is YAML, so it can have the markers of a document.
                LineKind::Bare { key: "---" | "..." } => {}
                LineKind::Pair { key: "archive_path", value } => {
                    config.path = Some(unquote(value).to_owned())
                }
                LineKind::Pair { key: "archive_format", value } => {
                    let format = unquote(value)
                        .parse()
                        .map_err(|source| CopytoolConfigError::InvalidFormat { line: line.number, source })?;
                    config.format = Some(format);
                }
                _ => return Err(CopytoolConfigError::UnknownLine { line: line.number }),
            }
        }
        Ok(config)
    }
}

fn unquote(text: &str) -> &str {
    ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote)).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copytool_configuration_is_read_as_editors_save_it() {
        let config =
            CopytoolConfig::parse(b"\xef\xbb\xbf---\r\narchive_path: \"/a\" # x\r\narchive_format: v2");
        assert_eq!(config, Ok(CopytoolConfig { path: Some("/a".into()), format: Some(Format::V2) }));
        assert_eq!(CopytoolConfig::parse(b"\nhost hsm1"), Err(CopytoolConfigError::UnknownLine { line: 2 }));
    }
}
