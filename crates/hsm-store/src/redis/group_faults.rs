//! The faults that can keep the Sentinels from replacing the master.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::time::{Duration, Instant};

use redis::Connection;

use super::address::Address;
use super::error::{RedisError, if_allowed};
use super::exchange::run_command;

/// A restart or a promotion takes less. A Sentinel asks each replica for its state every 10 s
/// (`SENTINEL_INFO_PERIOD` in redis's `sentinel.c`).
const MIN_FAULT_TIME: Duration = Duration::from_secs(15);

/// Each variant has the address of the faulty member.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GroupFault {
    SentinelSilent(String),
    SentinelWithoutMaster(String),
    ReplicaDown(String),
}

impl fmt::Display for GroupFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SentinelSilent(address) => {
                write!(f, "the Sentinel at {address} does not respond, or does not monitor the master")
            }
            Self::SentinelWithoutMaster(address) => write!(
                f,
                "the Sentinel at {address} cannot reach the master; check its network and `sentinel auth-pass`"
            ),
            Self::ReplicaDown(address) => write!(
                f,
                "the replica at {address} is down or not in sync; if you have removed it, run `SENTINEL RESET` \
                 on each Sentinel"
            ),
        }
    }
}

/// Since when each present fault has been seen.
#[derive(Debug, Default)]
pub(super) struct LastingFaults(BTreeMap<GroupFault, Instant>);

impl LastingFaults {
    pub(super) fn update(&mut self, present: Vec<GroupFault>, now: Instant) {
        self.0.retain(|fault, _| present.contains(fault));
        for fault in present {
            self.0.entry(fault).or_insert(now);
        }
    }

    pub(super) fn at(&self, now: Instant) -> Vec<GroupFault> {
        let lasting = self.0.iter().filter(|(_, since)| now >= **since + MIN_FAULT_TIME);
        lasting.map(|(fault, _)| fault.clone()).collect()
    }
}

/// Returns the faults according to one Sentinel, which has reported `master_flags` for the master `name`.
pub(super) fn read(
    connection: &mut Connection,
    sentinel: &Address,
    name: &str,
    master_flags: &str,
) -> Result<Vec<GroupFault>, RedisError> {
    if is_down(master_flags) {
        return Ok(vec![GroupFault::SentinelWithoutMaster(sentinel.to_string())]);
    }

    // Redis 4 has only this name for the command. An ACL may forbid it, and that must not hide the master.
    let replicas: Option<Vec<HashMap<String, String>>> =
        if_allowed(run_command(connection, redis::cmd("SENTINEL").arg("SLAVES").arg(name)))?;
    Ok(replicas.iter().flatten().filter_map(fault_of_replica).collect())
}

/// The fields are those of `addReplySentinelRedisInstance` in redis's `sentinel.c`.
fn fault_of_replica(fields: &HashMap<String, String>) -> Option<GroupFault> {
    let is_in_sync = fields.get("master-link-status").is_some_and(|status| status == "ok");
    if is_in_sync && !is_down(fields.get("flags")?) {
        return None;
    }
    Some(GroupFault::ReplicaDown(fields.get("name")?.clone()))
}

fn is_down(flags: &str) -> bool {
    flags.split(',').any(|flag| matches!(flag, "s_down" | "o_down" | "disconnected"))
}
