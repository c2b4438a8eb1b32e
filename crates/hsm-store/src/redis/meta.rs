//! The metadata of a namespace: its file system, its last writer, and whether that writer stopped cleanly.

use std::collections::HashMap;
use std::fmt;

use redis::{Connection, Pipeline, Value};

use super::error::{RedisError, if_allowed, unexpected_reply};
use super::exchange::run_command;
use super::link::Link;
use super::names::{CANARY, Hash, Names};
use crate::StoreError;

/// Format version of the keys that the C coordinatool does not use.
const VERSION: u64 = 1;

const FIELD_VERSION: &str = "version";
const FIELD_FSNAME: &str = "fsname";
const FIELD_STAMP: &str = "stamp";
const FIELD_CLEAN: &str = "clean";
const FIELD_CLEAN_ON: &str = "clean_on";

/// The "stamp" in redis, which identifies the last commit and the run that wrote it.
///
/// Every transaction reads and replaces the stamp, so that data loss on the server is detected immediately.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CommitStamp {
    /// Incremented by each run that takes over the namespace.
    pub generation: u64,
    /// A random id of the run.
    pub run: u64,
    /// The number of the commit within the run.
    pub sequence: u64,
}

impl fmt::Display for CommitStamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:016x} {}", self.generation, self.run, self.sequence)
    }
}

impl CommitStamp {
    /// Parses the format that [`fmt::Display`] writes.
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let generation = words.next()?.parse().ok()?;
        let run = u64::from_str_radix(words.next()?, 16).ok()?;
        let sequence = words.next()?.parse().ok()?;
        words.next().is_none().then_some(Self { generation, run, sequence })
    }

    /// Returns whether this stamp belongs to another daemon that started at the same time as `ours` or later.
    /// That daemon's data must not be overwritten.
    pub fn is_from_later_daemon_than(self, ours: Self) -> bool {
        self.generation > ours.generation || self.generation == ours.generation && self.run != ours.run
    }

    /// Returns the stamp of another commit of the same run.
    #[must_use]
    pub fn at(self, sequence: u64) -> Self {
        Self { sequence, ..self }
    }
}

/// The metadata as read from the server.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Meta {
    /// The format version, if this program has written to the namespace.
    pub version: Option<String>,
    pub fsname: Option<String>,
    /// Stamp of the last commit.
    pub stamp: Option<CommitStamp>,
    /// Stamp of the last commit before a clean shutdown.
    pub clean: Option<CommitStamp>,
    /// The `run_id` that the redis process had at the daemon's clean shutdown.
    pub clean_on: Option<String>,
    /// Whether the shared assignments hash contains [`CANARY`].
    pub canary: bool,
}

impl Meta {
    /// Reads the metadata from the server.
    ///
    /// # Errors
    /// Fails on a connection error or if a key has the wrong type.
    pub fn read(link: &mut Link, names: &Names) -> Result<Self, RedisError> {
        let mut pipe = redis::pipe();
        pipe.cmd("HGETALL").arg(names.meta());
        pipe.cmd("HEXISTS").arg(names.hash(Hash::Assigned)).arg(CANARY);
        let Ok([fields @ Value::Array(_), Value::Int(canary)]) = <[Value; 2]>::try_from(link.run(&pipe)?)
        else {
            return Err(unexpected_reply("the metadata is not a hash"));
        };
        let fields: HashMap<String, String> = redis::from_redis_value(fields)?;
        let stamp = |field| fields.get(field).and_then(|text: &String| CommitStamp::parse(text));
        Ok(Self {
            version: fields.get(FIELD_VERSION).cloned(),
            fsname: fields.get(FIELD_FSNAME).cloned(),
            stamp: stamp(FIELD_STAMP),
            clean: stamp(FIELD_CLEAN),
            clean_on: fields.get(FIELD_CLEAN_ON).cloned(),
            canary: canary != 0,
        })
    }

    /// Reads only the fields that [`Meta::check`] needs.
    pub(super) fn read_owner(connection: &mut Connection, names: &Names) -> Result<Self, RedisError> {
        let mut read = redis::cmd("HMGET");
        read.arg(names.meta()).arg(FIELD_VERSION).arg(FIELD_FSNAME);
        let (version, fsname) = run_command(connection, &read)?;
        Ok(Self { version, fsname, ..Self::default() })
    }

    /// Returns the last stamp, but only if the server also has all earlier commits.
    ///
    /// The version and the file system name are written only at the start of a run. After the server has been
    /// flushed, the next commit writes the stamp again, but these two fields stay missing.
    pub fn stamp_if_complete(&self) -> Option<CommitStamp> {
        if self.version.is_some() && self.fsname.is_some() { self.stamp } else { None }
    }

    /// Checks that this daemon may use the namespace.
    ///
    /// # Errors
    /// Fails if the namespace has a newer format or belongs to another file system.
    pub fn check(&self, server: &dyn fmt::Display, names: &Names, fsname: &str) -> Result<(), StoreError> {
        let incompatible =
            |reason: String| Err(StoreError::Incompatible { store: server.to_string(), reason });
        if let Some(version) = &self.version
            && version.parse::<u64>().map_or(true, |version| version > VERSION)
        {
            return incompatible(format!(
                "`{}` has version {version}, but this program supports only versions up to {VERSION}; use a \
                 newer version of coordinatool",
                names.meta()
            ));
        }

        match &self.fsname {
            Some(other) if other != fsname => incompatible(format!(
                "the keys `{}_...` hold requests of the file system `{other}`, not of `{fsname}`; \
                     give each file system its own `redis_namespace` (or, if the file system was \
                     renamed, run `HDEL {} fsname` in redis)",
                names.namespace(),
                names.meta()
            )),
            _ => Ok(()),
        }
    }

    /// Returns whether the last run stopped cleanly. Returns `false` if the C coordinatool has run or redis
    /// has restarted after that stop.
    ///
    /// `process` is the server's current id from [`server_run_id`]. A restarted server may have lost its
    /// latest writes, including the write that recorded the start of another run.
    pub fn is_clean(&self, process: Option<&str>) -> bool {
        let is_same_process = process.is_some() && self.clean_on.as_deref() == process;
        self.canary && self.clean.is_some() && self.clean == self.stamp && is_same_process
    }
}

/// Returns the server's `run_id`, which changes at every redis start, or `None` if `INFO` is not permitted.
///
/// # Errors
/// Fails on a connection error.
pub fn server_run_id(link: &mut Link) -> Result<Option<String>, RedisError> {
    let info: Option<String> = if_allowed(link.query(redis::cmd("INFO").arg("server")))?;
    Ok(info.as_deref().and_then(run_id))
}

fn run_id(info: &str) -> Option<String> {
    let id = info.lines().find_map(|line| line.trim_end().strip_prefix("run_id:"))?;
    if id.is_empty() { None } else { Some(id.to_owned()) }
}

/// Adds the command that reads the stamp.
pub fn read_stamp(names: &Names, pipe: &mut Pipeline) {
    pipe.cmd("HGET").arg(names.meta()).arg(FIELD_STAMP);
}

/// Returns the stamp from the result of a transaction's first command.
pub fn parse_stamp_reply(results: Vec<Value>) -> Option<CommitStamp> {
    let text: String = redis::from_redis_value(results.into_iter().next()?).ok()?;
    CommitStamp::parse(&text)
}

/// Adds the commands that read the fields that [`Meta::stamp_if_complete`] needs.
pub fn read_stamp_if_complete(names: &Names, pipe: &mut Pipeline) {
    read_stamp(names, pipe);
    for field in [FIELD_VERSION, FIELD_FSNAME] {
        pipe.cmd("HEXISTS").arg(names.meta()).arg(field);
    }
}

/// Parses the results of the commands from [`read_stamp_if_complete`].
pub fn parse_stamp_if_complete_reply(results: Vec<Value>) -> Option<CommitStamp> {
    let has_version_and_fsname = matches!(results.get(1..3), Some([Value::Int(1), Value::Int(1)]));
    if has_version_and_fsname { parse_stamp_reply(results) } else { None }
}

/// Adds the command that writes the stamp.
pub fn write_stamp(names: &Names, stamp: CommitStamp, pipe: &mut Pipeline) {
    pipe.cmd("HSET").arg(names.meta()).arg(FIELD_STAMP).arg(stamp.to_string());
}

/// Adds the commands that take over the namespace and clear the clean shutdown markers.
pub fn write_takeover(names: &Names, fsname: &str, stamp: CommitStamp, pipe: &mut Pipeline) {
    let set = pipe.cmd("HSET").arg(names.meta());
    set.arg(FIELD_VERSION).arg(VERSION.to_string()).arg(FIELD_FSNAME).arg(fsname);
    set.arg(FIELD_STAMP).arg(stamp.to_string());
    pipe.cmd("HDEL").arg(names.meta()).arg(FIELD_CLEAN).arg(FIELD_CLEAN_ON);
    pipe.cmd("HDEL").arg(names.hash(Hash::Assigned)).arg(CANARY);
}

/// Adds the commands that record a clean shutdown. They also store `process`, the server's `run_id`.
pub fn write_clean(names: &Names, stamp: CommitStamp, process: Option<&str>, pipe: &mut Pipeline) {
    let set = pipe.cmd("HSET").arg(names.meta()).arg(FIELD_CLEAN).arg(stamp.to_string());
    if let Some(process) = process {
        set.arg(FIELD_CLEAN_ON).arg(process);
    }
    write_canary(names, stamp, pipe);
}

/// Adds the command that writes [`CANARY`].
pub(super) fn write_canary(names: &Names, stamp: CommitStamp, pipe: &mut Pipeline) {
    let value = format!("coordinatool-{:016x}", stamp.run);
    pipe.cmd("HSET").arg(names.hash(Hash::Assigned)).arg(CANARY).arg(value);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamps_round_trip() {
        let stamp = CommitStamp { generation: 3, run: u64::MAX - 1, sequence: 77 };
        assert_eq!(CommitStamp::parse(&stamp.to_string()), Some(stamp));
        for bad in ["", "1", "1 2", "1 g 3", "1 2 3 4", "-1 2 3", "1  2 3"] {
            assert_eq!(CommitStamp::parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn other_file_systems_and_newer_versions_are_refused() {
        let server = "redis at h:1";
        let names = Names::new("coordinatool");
        let meta = |version: Option<&str>, fsname: Option<&str>| Meta {
            version: version.map(str::to_owned),
            fsname: fsname.map(str::to_owned),
            ..Meta::default()
        };
        let cases = [
            (meta(None, None), None),
            (meta(Some("1"), Some("lus")), None),
            (meta(Some("2"), Some("lus")), Some("version 2")),
            (meta(Some("x"), None), Some("version x")),
            (meta(Some("1"), Some("other")), Some("`redis_namespace`")),
        ];
        for (meta, want) in cases {
            let got = meta.check(&server, &names, "lus").err().map(|error| error.to_string());
            assert_eq!(got.is_some(), want.is_some(), "{got:?}");
            assert!(want.is_none_or(|want| got.unwrap_or_default().contains(want)));
        }
    }

    #[test]
    fn stamp_on_a_flushed_server_is_ignored() {
        let stamp = CommitStamp { generation: 1, run: 2, sequence: 3 };
        let version = Some("1".to_owned());
        let fsname = Some("lus".to_owned());
        let meta = Meta { version, fsname, stamp: Some(stamp), ..Meta::default() };
        assert_eq!(meta.stamp_if_complete(), Some(stamp));
        assert_eq!(Meta { version: None, ..meta.clone() }.stamp_if_complete(), None);
        assert_eq!(Meta { fsname: None, ..meta }.stamp_if_complete(), None);
        let read = |version, fsname| {
            let text = Value::BulkString(stamp.to_string().into_bytes());
            parse_stamp_if_complete_reply(vec![text, Value::Int(version), Value::Int(fsname)])
        };
        assert_eq!((read(1, 1), read(1, 0), read(0, 1)), (Some(stamp), None, None));
    }

    #[test]
    fn later_write_invalidates_a_clean_stop() {
        let stamp = CommitStamp { generation: 1, run: 2, sequence: 3 };
        let process = Some("a1");
        let clean = Meta {
            stamp: Some(stamp),
            clean: Some(stamp),
            clean_on: Some("a1".into()),
            canary: true,
            ..Meta::default()
        };
        assert!(clean.is_clean(process));
        assert!(
            !Meta { canary: false, ..clean.clone() }.is_clean(process),
            "the C coordinatool removes the canary when it starts"
        );
        assert!(!Meta { stamp: Some(stamp.at(4)), ..clean.clone() }.is_clean(process));
        assert!(!Meta { stamp: None, clean: None, ..clean.clone() }.is_clean(process));
        // A restarted server may have lost later writes.
        assert!(!clean.is_clean(Some("b2")), "redis has restarted");
        assert!(
            !clean.is_clean(None) && !Meta { clean_on: None, ..clean }.is_clean(None),
            "the redis run_id is unknown"
        );
    }

    #[test]
    fn run_id_is_parsed_from_info() {
        assert_eq!(
            run_id("# Server\r\nredis_version:7.0.15\r\nrun_id:0f3a\r\ntcp_port:1\r\n"),
            Some("0f3a".into())
        );
        assert_eq!(run_id("# Server\r\nrun_id:\r\n"), None);
        assert_eq!(run_id(""), None);
    }
}
