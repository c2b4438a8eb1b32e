//! The command line, which is a superset of that of `lhsmtool_posix`.

use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::{ArgAction, Parser};
use coordinatool_archive::{Limits, posix};
use coordinatool_base::duration;
use coordinatool_base::size::parse_copytool_option;

use crate::destinations::DestinationOptions;

const MIN_MEMORY_BYTES: u64 = 32 << 20;
const MIN_CHUNK_BYTES: u64 = 4096;

const USAGE: &str = "coordinatool-mover [OPTIONS] MOUNT
       coordinatool-mover [OPTIONS] --adopt MOUNT
       coordinatool-mover [OPTIONS] --hand-over MOUNT
       coordinatool-mover [OPTIONS] --import SOURCE TARGET MOUNT
       coordinatool-mover [OPTIONS] --rebind OLD_FID NEW_FID MOUNT
       coordinatool-mover [OPTIONS] --rebind LIST_FILE MOUNT
       coordinatool-mover [OPTIONS] --max-sequence MOUNT
       coordinatool-mover [OPTIONS] --archive-upgrade FORMAT";

/// Copy files between Lustre and a POSIX or S3 archive, with checksums, for the coordinatool daemon
#[derive(Debug, Parser)]
#[command(name = crate::PROGRAM, version = coordinatool_base::VERSION, override_usage = USAGE)]
// Like `getopt_long`, accept abbreviated long options, and let a repeated option override its earlier value.
#[command(infer_long_args = true, args_override_self = true)]
pub struct Options {
    #[command(flatten)]
    pub destinations: DestinationOptions,
    /// Limit the total throughput per second, in MiB or with a unit such as K or GiB; 0 means no limit
    #[arg(short, long, value_name = "SIZE", value_parser = parse_copytool_option, default_value = "0")]
    bandwidth: u64,
    /// Limit the memory that the mover uses
    #[arg(long, value_name = "SIZE", value_parser = parse_copytool_option, default_value = "256M")]
    memory: u64,
    /// The size of one read or write in an archive directory
    #[arg(short, long, alias = "chunk_size", value_name = "SIZE", value_parser = parse_copytool_option)]
    chunk_size: Option<u64>,
    /// The number of parallel streams for one large file in an archive directory
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(1..))]
    streams: Option<u8>,
    /// Do not give copies the owner, mode and times of their files
    #[arg(long, alias = "no_attr")]
    no_attr: bool,
    /// Do not copy extended attributes to the archive
    #[arg(long, alias = "no_xattr")]
    pub no_xattr: bool,
    /// Do not create symbolic links by path in the archive's directory `shadow`
    #[arg(long, alias = "no_shadow")]
    no_shadow: bool,
    /// The time between two progress reports to the MDT
    #[arg(short, long, alias = "update_interval", value_name = "SECONDS", default_value = "5")]
    #[arg(value_parser = parse_seconds)]
    pub update_interval: u32,
    /// Write a line of JSON to this FIFO for each step of a request
    #[arg(short = 'f', long, alias = "event_fifo", value_name = "PATH")]
    pub event_fifo: Option<PathBuf>,
    /// Run in the background
    #[arg(long)]
    pub daemon: bool,
    /// Lock this file and write the process id to it
    #[arg(short = 'P', long, value_name = "PATH")]
    pub pid_file: Option<PathBuf>,
    /// Exit after the first failed request, import or rebind
    #[arg(long, alias = "abort_on_error")]
    pub abort_on_error: bool,
    /// Print the planned changes, or check the destinations, and exit. Runs no requests
    #[arg(long)]
    pub dry_run: bool,
    /// Log less (repeatable)
    #[arg(short, long, action = ArgAction::Count)]
    pub quiet: u8,
    /// Log more (repeatable)
    #[arg(short, long, action = ArgAction::Count)]
    pub verbose: u8,
    /// Mark the destinations as archives even if they are empty, forget other directories that movers have seen
    /// there, and exit
    #[arg(long, group = "mode")]
    adopt: bool,
    /// Give the destinations to a new file system, and exit. The file system at MOUNT can then only read them
    #[arg(long, group = "mode")]
    hand_over: bool,
    /// Create released files in TARGET for SOURCE, which is a FID or a path relative to the archive's root
    #[arg(short, long, group = "mode")]
    import: bool,
    /// Move the copies of OLD_FID to NEW_FID. Each line of LIST_FILE has one such pair
    #[arg(short, long, group = "mode")]
    rebind: bool,
    /// Print the highest FID sequence in the archive
    #[arg(short = 'M', long, alias = "max_sequence", group = "mode")]
    max_sequence: bool,
    /// Convert the archive directories to the format v1 or v2. Stop their movers first
    #[arg(short = 'U', long, value_name = "FORMAT", group = "mode")]
    archive_upgrade: Option<posix::Format>,
    #[arg(hide = true)]
    operands: Vec<PathBuf>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Mode<'a> {
    Serve { mount: &'a Path },
    Adopt { mount: &'a Path },
    HandOver { mount: &'a Path },
    Import { source: &'a Path, target: &'a Path, mount: &'a Path },
    Rebind { operands: &'a [PathBuf], mount: &'a Path },
    MaxSequence { mount: &'a Path },
    Upgrade,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum OptionsError {
    #[error("--import needs SOURCE TARGET MOUNT")]
    ImportOperands,
    #[error("--rebind needs OLD_FID NEW_FID MOUNT, or LIST_FILE MOUNT")]
    RebindOperands,
    #[error("expected one Lustre mount point; see --help")]
    MountOperand,
    #[error("--memory must be at least {}M", MIN_MEMORY_BYTES >> 20)]
    MemoryTooSmall,
    #[error("--chunk-size must be between {}K and half of --memory", MIN_CHUNK_BYTES >> 10)]
    ChunkSizeOutOfRange,
}

impl Options {
    pub(crate) fn mode(&self) -> Result<Mode<'_>, OptionsError> {
        match &self.operands[..] {
            [source, target, mount] if self.import => Ok(Mode::Import { source, target, mount }),
            _ if self.import => Err(OptionsError::ImportOperands),
            [operands @ .., mount] if self.rebind && matches!(operands.len(), 1 | 2) => {
                Ok(Mode::Rebind { operands, mount })
            }
            _ if self.rebind => Err(OptionsError::RebindOperands),
            [] | [_] if self.archive_upgrade.is_some() => Ok(Mode::Upgrade),
            [mount] if self.adopt => Ok(Mode::Adopt { mount }),
            [mount] if self.hand_over => Ok(Mode::HandOver { mount }),
            [mount] if self.max_sequence => Ok(Mode::MaxSequence { mount }),
            [mount] => Ok(Mode::Serve { mount }),
            _ => Err(OptionsError::MountOperand),
        }
    }

    pub(crate) fn apply_to(&self, posix: &mut posix::Options) -> Result<(), OptionsError> {
        if self.memory < MIN_MEMORY_BYTES {
            return Err(OptionsError::MemoryTooSmall);
        }
        if let Some(bytes) = self.chunk_size {
            if !(MIN_CHUNK_BYTES..=self.memory / 2).contains(&bytes) {
                return Err(OptionsError::ChunkSizeOutOfRange);
            }
            posix.chunk_bytes = bytes as usize;
        }

        posix.streams = self.streams.map_or(posix.streams, usize::from);
        posix.format = self.archive_upgrade.or(posix.format);
        posix.attributes = !self.no_attr;
        posix.xattrs = !self.no_xattr;
        posix.shadow = !self.no_shadow;
        Ok(())
    }

    pub(crate) fn limits(&self) -> Arc<Limits> {
        // Buffers get three quarters of `--memory`. The rest is left for the program, thread stacks and
        // connections.
        Limits::new(self.memory as usize / 4 * 3, NonZeroU64::new(self.bandwidth))
    }
}

/// Parses whole seconds, with or without a unit.
fn parse_seconds(text: &str) -> coordinatool_base::error::Result<u32> {
    if let Ok(seconds) = text.parse() {
        return Ok(seconds);
    }

    let time = duration::try_parse(text)?;
    if time.subsec_nanos() != 0 {
        return Err(format!("`{text}` is not a whole number of seconds").into());
    }
    Ok(time.as_secs().try_into()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Options {
        Options::try_parse_from(["mover"].into_iter().chain(line.split(' '))).unwrap()
    }

    #[test]
    fn every_spelling_of_lhsmtool_posix_is_accepted() {
        for line in [
            "-A1 -A 2 -b 1 -C /c -c 1 -F v2 -f /f -p /a -P /p -qq -u 3 -v /mnt",
            "/mnt --abort_on_error --chunk_size=1 --event_fifo /f --no_attr --no_shadow --no_xattr",
            "--hsm_root=/a --update_interval 1 --daemon --daemon --dry-run --band 1 --archive=1 /mnt",
        ] {
            assert_eq!(parse(line).mode(), Ok(Mode::Serve { mount: Path::new("/mnt") }));
        }
        for line in ["-v", "/a /b", "--import a /mnt", "--rebind /mnt", "-r a b c /mnt", "--max_sequence"] {
            assert!(parse(line).mode().is_err(), "{line}");
        }
    }

    #[test]
    fn the_update_interval_can_have_a_unit() {
        for (text, seconds) in [("010", 10), ("2min", 120)] {
            assert_eq!(parse(&format!("-u {text} /mnt")).update_interval, seconds);
        }
        assert!(parse_seconds("500ms").is_err());
    }

    #[test]
    fn sizes_default_to_mebibytes() {
        for (text, bytes) in [("0", 0), ("2", 2 << 20), ("1.5k", 1536), ("8GiB", 8 << 30), ("0.1c", 1)] {
            assert_eq!(parse_copytool_option(text), Ok(bytes));
        }
        for text in ["", "-1", "1e3", "M", "1..2", "99999999T"] {
            assert!(parse_copytool_option(text).is_err(), "{text}");
        }
    }
}
