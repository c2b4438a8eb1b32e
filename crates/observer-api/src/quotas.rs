//! The facts of the source `usage`: quota limits and usage.

use serde::{Deserialize, Serialize};

/// The data of one server's `usage` source.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Quotas {
    pub quotas: Vec<QuotaTable>,
}

/// A user, group or project id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct QuotaId(pub u64);

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct QuotaTable {
    pub file_system: String,
    pub kind: String,
    pub targets: Vec<String>,
    /// KiB and files, summed over `targets`.
    pub usage: Vec<(QuotaId, [u64; 2])>,
    pub truncated: bool,
    /// Lustre cannot report the usage on one of the server's targets.
    pub is_usage_unavailable: bool,
    /// The KiB and files that the quota master has granted: the usage, and the targets' reserves.
    pub granted: Vec<(QuotaId, [u64; 2])>,
    /// Whether the limits are enforced: for space by this server's OSTs, and for files by its MDTs. `None` if
    /// no such target reports the setting, or if the observer is too old.
    pub is_space_enforced: Option<bool>,
    pub are_files_enforced: Option<bool>,
    /// For each id, the soft limit, the hard limit and Lustre's `time` field, which holds the end of the
    /// grace period and some flags.
    pub space_limits: Option<Vec<(QuotaId, [u64; 3])>>,
    pub file_limits: Option<Vec<(QuotaId, [u64; 3])>>,
    /// The OST pools that have a limit. Only the quota master reports them.
    pub pools: Vec<PoolTable>,
}

impl QuotaTable {
    pub fn has_limits(&self) -> bool {
        let mut limits = self.space_limits.iter().chain(&self.file_limits).flatten();
        !self.pools.is_empty() || limits.any(|(_, [soft, hard, _])| *soft > 0 || *hard > 0)
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct PoolTable {
    pub name: String,
    /// Like [`QuotaTable::space_limits`].
    pub limits: Vec<(QuotaId, [u64; 3])>,
    /// The KiB that the quota master has granted to the pool's OSTs.
    pub granted: Vec<(QuotaId, u64)>,
}
