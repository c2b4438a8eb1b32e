//! Parses `/proc/PID/stat` (proc_pid_stat(5)).

use std::fmt::Display;
use std::{fs, io};

/// The position of the start time among the fields that follow the session.
const START_TIME_AFTER_SESSION: usize = 15;

/// What a process is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessState {
    /// It is in uninterruptible sleep, usually because it waits for a disk.
    Blocked,
    /// It is a zombie, or is being removed.
    Exited,
    /// It runs, sleeps or is stopped.
    Other,
}

/// The fields of `/proc/PID/stat` that our programs use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessStat {
    /// The process id.
    pub id: u32,
    /// The command name. Bytes that are not UTF-8 are replaced.
    pub name: String,
    /// What the process is doing.
    pub state: ProcessState,
    /// The id of the parent.
    pub parent: u32,
    /// The process group. It is `None` while the kernel removes the process.
    pub group: Option<u32>,
    /// The session. It is `None` while the kernel removes the process.
    pub session: Option<u32>,
    /// The start time in clock ticks since boot, or `None` if the line ends before it.
    pub start_ticks: Option<u64>,
}

impl ProcessStat {
    /// Reads the file of a process. `process` is its id, or `self`.
    ///
    /// # Errors
    /// Fails with `ENOENT` or `ESRCH` if the process is gone, and with `InvalidData` for a malformed file.
    pub fn read(process: impl Display) -> io::Result<Self> {
        Self::parse(&fs::read(format!("/proc/{process}/stat"))?).ok_or(io::ErrorKind::InvalidData.into())
    }

    /// Returns `None` if the line is malformed.
    pub fn parse(line: &[u8]) -> Option<Self> {
        // The line starts with `ID (NAME) STATE PARENT GROUP SESSION`, and the name can contain any byte.
        let line = String::from_utf8_lossy(line);
        let (id, rest) = line.split_once(" (")?;
        let (name, rest) = rest.rsplit_once(") ")?;

        let mut fields = rest.split_whitespace();
        let state = match fields.next()? {
            "D" => ProcessState::Blocked,
            "Z" | "X" => ProcessState::Exited,
            _ => ProcessState::Other,
        };
        Some(Self {
            id: id.parse().ok()?,
            name: name.to_owned(),
            state,
            parent: fields.next()?.parse().ok()?,
            group: fields.next()?.parse().ok(),
            session: fields.next()?.parse().ok(),
            start_ticks: fields.nth(START_TIME_AFTER_SESSION).and_then(|ticks| ticks.parse().ok()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stat_is_parsed_with_any_command_name() {
        let rest = "R 1 2 2 0 -1 4194560 117 0 0 0 0 0 0 0 20 0 1 0 8675309 2531328";
        let expected = ProcessStat {
            id: 7,
            name: "a) S (b".to_owned(),
            state: ProcessState::Other,
            parent: 1,
            group: Some(2),
            session: Some(2),
            start_ticks: Some(8_675_309),
        };
        assert_eq!(ProcessStat::parse(format!("7 (a) S (b) {rest}").as_bytes()), Some(expected));
        assert_eq!(ProcessStat::parse(b"7 (a"), None);

        let dying = ProcessStat::parse(b"7 (\xff) X 0 -1 -1").unwrap();
        assert_eq!((dying.state, dying.group), (ProcessState::Exited, None));
        assert_eq!(ProcessStat::read("self").unwrap().id, std::process::id());
    }
}
