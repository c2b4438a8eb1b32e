//! The states that Lustre itself reports for a target, on the target's server and on the MDTs.

use std::collections::BTreeMap;

use super::Servers;
use crate::site::report::RestrictionReason;

/// A verdict outlasts its reading by this time, so that a failed poll does not clear its alert.
const MAX_AGE_SECONDS: u64 = 120;

/// Ordered from most to least severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// The backing file system is read-only.
    DiskReadOnly,
    Unhealthy,
    Deactivated,
    /// An operator has set `readonly`.
    ReadOnly,
    Degraded,
    /// An operator has set `no_create` on the target.
    NoCreate,
    /// An operator has set `max_create_count=0` on an MDT.
    NoPrecreate,
    /// An MDT avoids the OST because it has no free space or inodes.
    NoSpace,
}

impl Verdict {
    pub fn label(self) -> &'static str {
        match self {
            Self::DiskReadOnly | Self::ReadOnly => "read-only",
            Self::Unhealthy => "reported unhealthy",
            Self::Deactivated => "deactivated",
            Self::Degraded => "degraded",
            Self::NoCreate | Self::NoPrecreate => "no new objects",
            Self::NoSpace => "full, no new objects",
        }
    }

    pub fn is_critical(self) -> bool {
        matches!(self, Self::DiskReadOnly | Self::Unhealthy | Self::NoSpace)
    }
}

/// The verdicts on one target, each with the servers that report it.
pub type Verdicts = BTreeMap<Verdict, Vec<String>>;

/// Returns the verdicts of all recent readings, by target name.
pub(super) fn find(servers: &Servers, now: u64) -> BTreeMap<String, Verdicts> {
    let mut found = BTreeMap::<String, Verdicts>::new();
    for (name, server) in servers {
        let is_recent = |source: &str| {
            let age = server.sources.get(source).and_then(|source| server.age(source, now));
            age.is_some_and(|age| age <= MAX_AGE_SECONDS)
        };
        let mut add = |target: &str, verdict| {
            let reporters = found.entry(target.to_owned()).or_default().entry(verdict).or_default();
            if !reporters.contains(name) {
                reporters.push(name.clone());
            }
        };
        if let Some(health) = server.host.health.as_ref().filter(|_| is_recent("host")) {
            health.unhealthy_targets.iter().for_each(|target| add(target, Verdict::Unhealthy));
        }
        if !is_recent("targets") {
            continue;
        }
        for restriction in server.restrictions.iter() {
            match restriction.reason {
                RestrictionReason::Deactivated => add(&restriction.target, Verdict::Deactivated),
                RestrictionReason::NoCreate => add(&restriction.target, Verdict::NoPrecreate),
                RestrictionReason::NoSpace => add(&restriction.target, Verdict::NoSpace),
                RestrictionReason::Unknown => {}
            }
        }
        for target in server.targets.values() {
            let flags = target.facts.flags;
            for (flag, verdict) in [
                (flags.disk_read_only, Verdict::DiskReadOnly),
                (flags.read_only, Verdict::ReadOnly),
                (flags.degraded, Verdict::Degraded),
                (flags.no_create, Verdict::NoCreate),
            ] {
                if flag == Some(true) {
                    add(target.name(), verdict);
                }
            }
        }
    }
    found
}
