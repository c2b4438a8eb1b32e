//! The *checkpoint* of a staged copy: how much of it is durable, so that a later attempt can continue it.
//!
//! The later attempt writes to the same inode. An earlier writer that is only frozen could wake up and overwrite
//! the finished copy with newer data of the file. So a copy is continued only if its writer has provably stopped.

use std::fmt;
use std::fs;
use std::sync::OnceLock;

use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

use crate::transfer::Copied;
use crate::{Checksum, DataVersion, Metadata};

pub(super) const MAX_BYTES: usize = 1024;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkpoint {
    pub(super) content: Content,
    pub(super) copied: Copied,
    pub(super) writer: Writer,
}

/// Identifies the version of the Lustre file that is being copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Content {
    data_version: DataVersion,
    size: u64,
    mtime: i64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Writer {
    /// It has closed the staged file.
    Stopped,
    /// `pid_space` names the boot of a kernel and one of its PID namespaces.
    Process {
        pid_space: String,
        pid: i32,
    },
    Unknown,
}

impl Content {
    /// Returns `None` without a data version, because the size and the mtime do not show every change.
    pub(super) fn of(metadata: &Metadata) -> Option<Self> {
        let data_version = metadata.data_version.filter(|version| version.0 != 0)?;
        Some(Self { data_version, size: metadata.attributes.size, mtime: metadata.attributes.mtime })
    }
}

impl Writer {
    pub(super) fn this_process() -> Self {
        let pid = rustix::process::getpid().as_raw_nonzero().get();
        own_pid_space().map_or(Self::Unknown, |space| Self::Process { pid_space: space.to_owned(), pid })
    }

    pub(super) fn has_stopped(&self) -> bool {
        match self {
            Self::Stopped => true,
            Self::Process { pid_space, pid } => {
                own_pid_space() == Some(pid_space)
                    && Pid::from_raw(*pid).is_some_and(|pid| test_kill_process(pid) == Err(Errno::SRCH))
            }
            Self::Unknown => false,
        }
    }

    fn parse(text: &str) -> Self {
        if text == "stopped" {
            return Self::Stopped;
        }
        let Some((pid, pid_space)) = text.split_once('@') else { return Self::Unknown };
        match pid.parse() {
            Ok(pid) if pid > 0 => Self::Process { pid_space: pid_space.to_owned(), pid },
            _ => Self::Unknown,
        }
    }
}

fn own_pid_space() -> Option<&'static str> {
    static SPACE: OnceLock<Option<String>> = OnceLock::new();
    let read = || {
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        let namespace = fs::read_link("/proc/self/ns/pid").ok()?;
        Some(format!("{}/{}", boot.trim(), namespace.display()))
    };
    SPACE.get_or_init(read).as_deref()
}

impl Checkpoint {
    /// Returns `None` for another format, and for a checkpoint that a crash has left incomplete.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let (line, seal) = str::from_utf8(bytes).ok()?.trim_end().rsplit_once(' ')?;
        if seal.parse() != Ok(Checksum::of(line.as_bytes())) {
            return None;
        }

        let ["1", version, size, mtime, bytes, checksum, writer] = line.split(' ').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let data_version = DataVersion(u64::from_str_radix(version, 16).ok()?);
        let content = Content { data_version, size: size.parse().ok()?, mtime: mtime.parse().ok()? };
        let copied = Copied { bytes: bytes.parse().ok()?, checksum: checksum.parse().ok()? };
        if copied.bytes < content.size {
            Some(Self { content, copied, writer: Writer::parse(writer) })
        } else {
            None
        }
    }
}

impl fmt::Display for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Content { data_version, size, mtime } = self.content;
        let Copied { bytes, checksum } = self.copied;
        let writer = match &self.writer {
            Writer::Stopped => "stopped".to_owned(),
            Writer::Process { pid_space, pid } => format!("{pid}@{pid_space}"),
            Writer::Unknown => "unknown".to_owned(),
        };
        let line = format!("1 {:x} {size} {mtime} {bytes} {checksum} {writer}", data_version.0);
        writeln!(f, "{line} {}", Checksum::of(line.as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn only_a_whole_checkpoint_is_read() {
        let checkpoint = Checkpoint {
            content: Content { data_version: DataVersion(0x2a), size: 9000, mtime: -1 },
            copied: Copied { bytes: 4096, checksum: Checksum(7) },
            writer: Writer::this_process(),
        };
        let text = checkpoint.to_string();
        assert_eq!(Checkpoint::parse(text.as_bytes()), Some(checkpoint));
        assert_eq!(Checkpoint::parse(text.replace("4096", "8192").as_bytes()), None);
        for length in 0..text.len() - 1 {
            assert_eq!(Checkpoint::parse(&text.as_bytes()[..length]), None);
        }
    }

    #[test]
    fn a_process_has_stopped_only_if_this_kernel_shows_it() {
        let mut child = Command::new("true").spawn().unwrap();
        child.wait().unwrap();
        let ended =
            |pid_space: &str| Writer::Process { pid_space: pid_space.to_owned(), pid: child.id() as i32 };

        assert!(ended(own_pid_space().unwrap()).has_stopped());
        assert!(!ended("another-host").has_stopped());
        assert!(!Writer::this_process().has_stopped());
    }
}
