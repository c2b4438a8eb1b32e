//! Combines the quota usage from all servers with the limits from the quota master.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_observer_api::quotas::{PoolTable, QuotaId, QuotaTable};
use coordinatool_observer_api::source_name;

use super::Site;

/// Lustre keeps flags above the lower 48 bits of a limit's `time` (`LQUOTA_GRACE_BITS`, lustre_user.h).
const GRACE_BITS: u32 = 48;
/// `LQUOTA_FLAG_DEFAULT`: the default limits apply.
const USES_DEFAULT: u64 = 1 << GRACE_BITS;

/// Id 0 is never limited. Its record holds the default limits.
const ROOT: QuotaId = QuotaId(0);

/// The usage and limits of one id, in KiB or in files.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Quota {
    pub used: u64,
    pub soft: Option<u64>,
    pub hard: Option<u64>,
    grace_ends_at: Option<u64>,
}

/// Ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum QuotaState {
    Unlimited,
    WithinLimits,
    OverSoftLimit { grace_seconds_left: Option<u64> },
    GraceExpired,
    AtHardLimit,
}

/// Lustre stores 0 for a limit or a grace time that is not set.
fn if_set(value: u64) -> Option<u64> {
    if value > 0 { Some(value) } else { None }
}

impl Quota {
    fn new(id: QuotaId, used: u64, limits: &BTreeMap<QuotaId, [u64; 3]>) -> Self {
        if id == ROOT {
            return Self { used, ..Self::default() };
        }
        let own = limits.get(&id);
        let effective = own.filter(|[_, _, time]| time & USES_DEFAULT == 0).or(limits.get(&ROOT));
        let [soft, hard, _] = effective.copied().unwrap_or_default();
        let grace_ends_at = own.and_then(|[_, _, time]| if_set(time % (1 << GRACE_BITS)));
        Self { used, soft: if_set(soft), hard: if_set(hard), grace_ends_at }
    }

    /// Returns the usage as a fraction of the soft limit, or of the hard limit if there is no soft limit.
    pub(crate) fn share(self) -> Option<f64> {
        Some(self.used as f64 / self.soft.or(self.hard)? as f64)
    }

    /// Returns whether Lustre rejects writes. It does so when the grace period has expired, or when the usage
    /// reaches the hard limit minus `unusable`. At most a fifth of the hard limit counts as unusable.
    fn is_exhausted(self, unusable: u64, now: u64) -> bool {
        self.state(now) >= QuotaState::GraceExpired
            || self.hard.is_some_and(|hard| self.used >= hard - unusable.min(hard / 5))
    }

    pub(crate) fn state(self, now: u64) -> QuotaState {
        match (self.soft, self.hard) {
            (None, None) => QuotaState::Unlimited,
            (_, Some(hard)) if self.used >= hard => QuotaState::AtHardLimit,
            (Some(soft), _) if self.used > soft => match self.grace_ends_at {
                Some(end) if end <= now => QuotaState::GraceExpired,
                end => QuotaState::OverSoftLimit { grace_seconds_left: end.map(|end| end - now) },
            },
            _ => QuotaState::WithinLimits,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Account {
    pub id: QuotaId,
    pub space: Quota,
    pub files: Quota,
}

/// The space quota of one id in an OST pool.
#[derive(Debug)]
pub(crate) struct PoolAccount {
    /// The pool's name, without the prefix `FSNAME.`.
    pub pool: String,
    pub id: QuotaId,
    /// `used` is the space granted to the pool's OSTs, which includes their reserves. Lustre compares the
    /// same value with the limits (`qmt_space_exhausted`, lustre/quota/qmt_internal.h).
    pub space: Quota,
}

/// The quotas of one file system and quota type.
#[derive(Debug)]
pub(crate) struct Summary {
    /// The ids that own data.
    pub accounts: Vec<Account>,
    pub pool_accounts: Vec<PoolAccount>,
    /// The targets that the usage includes.
    pub targets: Vec<String>,
    /// Whether an observer has omitted the ids with the lowest usage.
    pub is_truncated: bool,
    /// Whether `accounts` shows the granted quota in place of the usage, because the usage is unavailable.
    pub is_estimated: bool,
    pub are_limits_known: bool,
}

/// Adds up the usage of each id over all servers, and attaches its limits. `kind` is `user`, `group` or
/// `project`.
///
/// Servers with outdated data are left out, so the usage can be too low. An id with limits but without a
/// usage record is not listed.
pub(crate) fn summarize(site: &Site, file_system: &str, kind: &str) -> Summary {
    let tables = current_tables(site, file_system, kind);

    let mut usage = BTreeMap::<QuotaId, [u64; 2]>::new();
    for (id, [kilobytes, files]) in tables.iter().flat_map(|table| &table.usage) {
        let [total_kilobytes, total_files] = usage.entry(*id).or_default();
        *total_kilobytes = total_kilobytes.saturating_add(*kilobytes);
        *total_files = total_files.saturating_add(*files);
    }

    // Only the server of the quota master reports limits.
    let of_master = tables.iter().find(|table| table.space_limits.is_some() && table.file_limits.is_some());
    let space_limits = of_master.iter().flat_map(|table| &table.space_limits).flatten().copied().collect();
    let file_limits = of_master.iter().flat_map(|table| &table.file_limits).flatten().copied().collect();

    let is_estimated = tables.iter().any(|table| table.is_usage_unavailable);
    if is_estimated {
        usage = of_master.iter().flat_map(|table| &table.granted).copied().collect();
    }

    let accounts = usage.into_iter().map(|(id, [kilobytes, files])| Account {
        id,
        space: Quota::new(id, kilobytes, &space_limits),
        files: Quota::new(id, files, &file_limits),
    });
    Summary {
        accounts: accounts.collect(),
        pool_accounts: of_master.iter().flat_map(|table| &table.pools).flat_map(accounts_of_pool).collect(),
        targets: tables.iter().flat_map(|table| &table.targets).cloned().collect(),
        is_truncated: tables.iter().any(|table| table.truncated),
        is_estimated,
        are_limits_known: of_master.is_some(),
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum QuotaResource {
    Space,
    Files,
    SpaceInPool(String),
}

/// The owners of one file system and quota type whose writes Lustre rejects.
#[derive(Debug)]
pub(crate) struct ExceededQuotas {
    pub file_system: String,
    /// `user`, `group` or `project`.
    pub kind: String,
    /// The server of the quota master.
    pub master: String,
    pub owners: Vec<(QuotaId, QuotaResource)>,
}

/// Sums up the usage of every id in the site, which can take a second.
pub(crate) fn find_exceeded(site: &Site, now: u64) -> Vec<ExceededQuotas> {
    // After a failover, two servers can report the same limits. Check each file system and quota type only
    // once.
    let mut seen = BTreeSet::new();
    let mut found = Vec::new();
    for (master, server) in site.servers.iter().filter(|(_, server)| server.is_fresh(source_name::USAGE)) {
        for QuotaTable { file_system, kind, .. } in
            server.quotas.quotas.iter().filter(|table| table.has_limits())
        {
            if !seen.insert((file_system, kind)) {
                continue;
            }
            let owners = blocked_owners(site, file_system, kind, now);
            if !owners.is_empty() {
                let [file_system, kind, master] = [file_system, kind, master].map(String::clone);
                found.push(ExceededQuotas { file_system, kind, master, owners });
            }
        }
    }
    found
}

/// Returns the users, groups or projects (`kind`) whose writes fail because of a quota, each with the limit
/// that it has reached. An owner who has reached the limits for both space and files is listed only for
/// space. The limits of OST pools come last.
fn blocked_owners(site: &Site, file_system: &str, kind: &str, now: u64) -> Vec<(QuotaId, QuotaResource)> {
    /// Each OST holds back at least 1 MiB of an owner's quota (`qpi_least_qunit`, lustre/quota/qmt_pool.c),
    /// so writes can fail before the usage has reached the limit. This estimate is twice that minimum.
    const UNUSABLE_KILOBYTES_PER_TARGET: u64 = 2048;

    // Limits count as enforced unless all targets that report the setting have it switched off.
    let tables = current_tables(site, file_system, kind);
    let is_enforced = |setting: fn(&QuotaTable) -> Option<bool>| {
        tables.iter().filter_map(|table| setting(table)).max().unwrap_or(true)
    };
    let is_space_enforced = is_enforced(|table| table.is_space_enforced);
    let are_files_enforced = is_enforced(|table| table.are_files_enforced);

    let summary = summarize(site, file_system, kind);
    let target_count = site.targets.values().filter(|target| target.file_system == file_system).count();
    let unusable_kilobytes = UNUSABLE_KILOBYTES_PER_TARGET * target_count as u64;
    let mut owners = Vec::new();
    for Account { id, space, files } in summary.accounts {
        if is_space_enforced && space.is_exhausted(unusable_kilobytes, now) {
            owners.push((id, QuotaResource::Space));
        } else if are_files_enforced && files.is_exhausted(0, now) {
            owners.push((id, QuotaResource::Files));
        }
    }

    for PoolAccount { pool, id, space } in summary.pool_accounts {
        let unusable_kilobytes = UNUSABLE_KILOBYTES_PER_TARGET * ost_count(site, file_system, &pool);
        if is_space_enforced && space.is_exhausted(unusable_kilobytes, now) {
            owners.push((id, QuotaResource::SpaceInPool(pool)));
        }
    }
    owners
}

/// Returns the number of OSTs in a pool, or 1 if no MDT has reported the pool yet.
fn ost_count(site: &Site, file_system: &str, pool: &str) -> u64 {
    site.health.pools.get(&format!("{file_system}.{pool}")).map_or(1, |osts| osts.len() as u64)
}

/// Returns each server's table for a file system and quota type, unless it is outdated.
fn current_tables<'a>(site: &'a Site, file_system: &str, kind: &str) -> Vec<&'a QuotaTable> {
    let mut tables = Vec::new();
    for (name, server) in site.servers.iter().filter(|(_, server)| server.is_fresh(source_name::USAGE)) {
        for table in &server.quotas.quotas {
            if table.file_system != file_system || table.kind != kind {
                continue;
            }
            // Use a table only if all its targets are still on this server. Otherwise, the usage of a target
            // that has failed over would be counted on both servers.
            let mut targets = table.targets.iter().map(|target| site.targets.get(target));
            if targets.all(|target| target.is_some_and(|target| target.server == *name)) {
                tables.push(table);
            }
        }
    }
    tables
}

/// Returns the ids that have a limit in this pool.
fn accounts_of_pool(pool: &PoolTable) -> impl Iterator<Item = PoolAccount> {
    let limits = pool.limits.iter().copied().collect();
    let all = pool.granted.iter().map(move |&(id, kilobytes)| PoolAccount {
        pool: pool.name.clone(),
        id,
        space: Quota::new(id, kilobytes, &limits),
    });
    all.filter(|account| account.space.share().is_some())
}

#[cfg(test)]
mod tests {
    use super::QuotaState::*;
    use super::*;

    #[test]
    fn limits_defaults_and_grace() {
        let limits =
            [(0, [10, 20, 604_800]), (1, [0, 0, 0]), (2, [0, 0, USES_DEFAULT + 1060]), (3, [50, 90, 999])];
        let limits = limits.map(|(id, limits)| (QuotaId(id), limits)).into();
        for (id, used, expected) in [
            (0, 99, Unlimited),
            (1, 99, Unlimited),
            (2, 15, OverSoftLimit { grace_seconds_left: Some(60) }),
            (3, 50, WithinLimits),
            (3, 51, GraceExpired),
            (4, 15, OverSoftLimit { grace_seconds_left: None }),
            (4, 20, AtHardLimit),
        ] {
            assert_eq!(Quota::new(QuotaId(id), used, &limits).state(1000), expected, "id {id} uses {used}");
        }
    }
}
