//! The redis keys of the failover election: the lease, and one member record for each daemon.
//!
//! This module only transports the records. The election in `coordinatool_hsm_core::failover` reads them.
//!
//! In an *exchange*, the election reads these keys and may replace the lease. Such a replacement is a *swap*.
//! A swap succeeds only if the lease has not changed since the election last read it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use coordinatool_hsm_protocol::failover::{Exchange, Observation};
use redis::{Connection, Value};

use super::connect_error::ConnectError;
use super::endpoint::Endpoint;
use super::error::{RedisError, unexpected_reply};
use super::exchange::{run_command, run_pipeline};
use super::meta::{self, CommitStamp, Meta};
use super::names::Names;
use crate::StoreError;

const FIELD_LEASE: &str = "lease";
const FIELD_GROUP: &str = "group";
/// How often the Sentinels are queried, to notice a new master while the old one still responds.
const SENTINEL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout of the first connection. It can be long, because no takeover waits for that connection.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The output of `INFO replication`, the lease, the member records, and the stamp of the queue.
type ReadResults = (String, Option<Vec<u8>>, BTreeMap<String, Vec<u8>>, Option<String>);

/// An error from an exchange with redis. The next exchange opens a new connection.
#[derive(Debug, thiserror::Error)]
pub enum LeaseError {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Redis(#[from] RedisError),
    #[error("the server is not a master")]
    NotMaster,
    #[error("failover needs the redis commands INFO and WATCH (ACL `+info +@transaction`): {0}")]
    NotPermitted(RedisError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// One daemon's connection to the election's keys. Its calls block.
pub struct LeaseClient {
    endpoint: Endpoint,
    names: Names,
    /// The timeout of each network operation.
    timeout: Duration,
    group: String,
    session: Option<Session>,
}

struct Session {
    connection: Connection,
    run_id: String,
    /// The master that the Sentinels reported before this connection was opened. `master_checked` is the time
    /// at which the Sentinels were last queried.
    master: Option<String>,
    master_checked: Instant,
}

impl std::fmt::Debug for LeaseClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LeaseClient").field("group", &self.group).finish_non_exhaustive()
    }
}

impl LeaseClient {
    /// Connects, and reads the id of the group of daemons that use these keys. The first daemon of a group
    /// derives the id from `random`.
    ///
    /// The id comes from redis, not from the configuration. Two daemons that each use their own redis on
    /// `localhost` therefore do not count as peers, and the guard against a second daemon stops one of them.
    ///
    /// # Errors
    /// Fails if redis cannot be used, or if the keys belong to another file system.
    pub fn join(
        endpoint: Endpoint,
        namespace: &str,
        fsname: &str,
        random: u32,
        timeout: Duration,
    ) -> Result<Self, LeaseError> {
        let names = Names::new(namespace);
        let mut session = Session::open(&endpoint, JOIN_TIMEOUT)?;
        Meta::read_owner(&mut session.connection, &names)?.check(&endpoint, &names, fsname)?;

        let mut pipe = redis::pipe();
        pipe.cmd("HSETNX").arg(names.lease()).arg(FIELD_GROUP).arg(format!("{random:08x}"));
        pipe.cmd("HGET").arg(names.lease()).arg(FIELD_GROUP);
        let (_, group): (Value, String) = parse(run_pipeline(&mut session.connection, &pipe)?)?;

        // The id becomes part of file names.
        if group.len() != 8 || !group.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            let text = format!("the field `{FIELD_GROUP}` of `{}` is not valid; delete it", names.lease());
            return Err(unexpected_reply(text).into());
        }
        Ok(Self { endpoint, names, timeout, group, session: None })
    }

    /// Returns the id of this daemon's group: eight hexadecimal digits.
    pub fn group(&self) -> &str {
        &self.group
    }

    /// Performs an exchange with the current master.
    ///
    /// # Errors
    /// After an error, it is not known whether the swap was executed.
    pub fn exchange(&mut self, exchange: &Exchange) -> Result<Observation, LeaseError> {
        let mut session = match self.session.take().and_then(|session| self.if_still_master(session)) {
            Some(session) => session,
            None => Session::open(&self.endpoint, self.timeout)?,
        };
        let mut observation = self.update_and_read(&mut session, exchange)?;

        // The swap applies only if the redis master and the lease are still those that the election has last
        // seen.
        if let Some(swap) = &exchange.swap
            && swap.process == observation.process
            && swap.expected == observation.lease
            && self.write_lease(&mut session.connection, &swap.new)?
        {
            observation.swapped = true;
            observation.lease = Some(swap.new.clone());
        }
        self.session = Some(session);
        Ok(observation)
    }

    /// Returns `None` if the Sentinels report another master. The master remains usable while the Sentinels
    /// are down.
    fn if_still_master(&self, mut session: Session) -> Option<Session> {
        if session.master.is_none() || session.master_checked.elapsed() < SENTINEL_CHECK_INTERVAL {
            return Some(session);
        }
        let reported = self.endpoint.master_address(self.timeout / 4);
        session.master_checked = Instant::now();
        match reported {
            Ok(master) if master != session.master => None,
            Ok(_) | Err(_) => Some(session),
        }
    }

    /// Updates the member records and reads all keys. If the exchange has a swap, sends `WATCH` before it
    /// reads the lease. Fails if the server is not a master.
    ///
    /// This function does not write the lease. [`Self::exchange`] writes it, and sets `swapped`.
    fn update_and_read(&self, session: &mut Session, exchange: &Exchange) -> Result<Observation, LeaseError> {
        let names = &self.names;
        let mut pipe = redis::pipe();
        if exchange.swap.is_some() {
            // The `WATCH` of an earlier exchange is still active if that exchange did not try to write the
            // lease.
            pipe.cmd("UNWATCH");
        }
        if let Some((name, record)) = &exchange.member {
            pipe.cmd("HSET").arg(names.daemons()).arg(name).arg(record);
            // Restores the id of the failover group after redis has lost it, so that a peer that starts later
            // gets the same one.
            pipe.cmd("HSETNX").arg(names.lease()).arg(FIELD_GROUP).arg(&self.group);
        }
        let departed_members = &exchange.forget;
        if !departed_members.is_empty() {
            pipe.cmd("HDEL").arg(names.daemons()).arg(departed_members);
        }
        if exchange.swap.is_some() {
            // With `WATCH`, the later write of the lease fails if another daemon has changed the lease in the
            // meantime.
            pipe.cmd("WATCH").arg(names.lease());
        }

        // Only the results of the reads are needed.
        let write_command_count = pipe.len();
        pipe.cmd("INFO").arg("replication");
        pipe.cmd("HGET").arg(names.lease()).arg(FIELD_LEASE);
        pipe.cmd("HGETALL").arg(names.daemons());
        meta::read_stamp(names, &mut pipe);
        let results = run_pipeline(&mut session.connection, &pipe)?.split_off(write_command_count);
        let (replication, lease, members, stamp): ReadResults = parse(results)?;

        // A replica may return an outdated lease.
        if info_field(&replication, "role") != Some("master") {
            return Err(LeaseError::NotMaster);
        }

        // The replication id changes if this redis process has become a replica and then a master again. Each
        // promotion assigns a new id (`shiftReplicationId` in redis's `replication.c`).
        let replication_id = info_field(&replication, "master_replid").unwrap_or_default();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ok(Observation {
            process: format!("{}/{replication_id}", session.run_id),
            swapped: false,
            lease: lease.as_deref().map(text),
            members: members.into_iter().map(|(name, record)| (name, text(&record))).collect(),
            generation: stamp.as_deref().and_then(CommitStamp::parse).map_or(0, |stamp| stamp.generation),
        })
    }

    /// Returns `false` if another client has changed the lease since the `WATCH`.
    fn write_lease(&self, connection: &mut Connection, lease: &str) -> Result<bool, RedisError> {
        // Send `MULTI` and `EXEC` explicitly. An atomic pipeline of the `redis` crate would report an aborted
        // transaction as an error.
        let mut pipe = redis::pipe();
        pipe.cmd("MULTI");
        pipe.cmd("HSET")
            .arg(self.names.lease())
            .arg(FIELD_LEASE)
            .arg(lease)
            .arg(FIELD_GROUP)
            .arg(&self.group);
        pipe.cmd("EXEC");
        match run_pipeline(connection, &pipe)?.pop() {
            Some(Value::Nil) => Ok(false),
            Some(Value::Array(results)) if matches!(results[..], [Value::Int(_)]) => Ok(true),
            other => Err(unexpected_reply(format_args!("EXEC returned {other:?}"))),
        }
    }
}

impl Session {
    fn open(endpoint: &Endpoint, timeout: Duration) -> Result<Self, LeaseError> {
        let master = endpoint.resolve(timeout)?;
        let mut connection = endpoint.connect_to(&master, timeout)?;
        let info: String = match run_command(&mut connection, redis::cmd("INFO").arg("server")) {
            Err(error) if error.code() == Some("NOPERM") => return Err(LeaseError::NotPermitted(error)),
            result => result?,
        };
        let run_id =
            info_field(&info, "run_id").ok_or_else(|| unexpected_reply("INFO returned no run_id"))?;
        let master = if endpoint.uses_sentinels() { Some(master.to_string()) } else { None };
        Ok(Self { connection, run_id: run_id.to_owned(), master, master_checked: Instant::now() })
    }
}

fn parse<T: redis::FromRedisValue>(results: Vec<Value>) -> Result<T, RedisError> {
    Ok(redis::from_redis_value(Value::Array(results))?)
}

/// Returns a field of the output of `INFO`.
fn info_field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.trim_end().strip_prefix(name)?.strip_prefix(':'))
}
