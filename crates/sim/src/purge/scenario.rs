//! The properties of a site that a seed chooses.

use coordinatool_policy_core::config::{self, NoAccounts};
use coordinatool_policy_core::policy::Policy;

use crate::rng::Rng;

pub const EXCLUDED_DIRECTORY: &str = "keep";
pub const PIN_XATTR: &str = "user.pin";
pub const EXEMPT_OWNER: u32 = 3;
pub const KEEP_LEVELS: usize = 1;

#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    pub turns: u32,
    pub files: u64,
    pub scan_only: bool,
    /// Each of the two hosts has an index of its own, as with SQLite.
    pub has_local_indexes: bool,
    /// The MDT forgets the append-only flag, as after a failover of ldiskfs. No directory of a user is then
    /// sticky.
    pub loses_flags: bool,
    pub interrupt_odds: u64,
    pub error_odds: u64,
    pub fault_odds: u64,
}

impl Scenario {
    pub fn generate(rng: &mut Rng) -> Self {
        Self {
            turns: 100 << rng.below(2),
            files: rng.between(3, 12),
            scan_only: rng.one_in(4),
            has_local_indexes: rng.one_in(3),
            loses_flags: rng.one_in(2),
            interrupt_odds: 32 << rng.below(3),
            error_odds: 200 << rng.below(5),
            fault_odds: 1 << rng.below(4),
        }
    }
}

/// The purge rule. All times are in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rule {
    pub name: &'static str,
    pub age: i64,
    pub notice: i64,
    pub quarantine: i64,
    pub directory_age: i64,
    pub ignore_ctime: bool,
}

impl Rule {
    pub fn generate(rng: &mut Rng) -> Self {
        Self {
            name: if rng.one_in(4) { "other" } else { "scratch" },
            age: 1800 << rng.below(3),
            notice: 600 << rng.below(3),
            quarantine: if rng.one_in(3) { 0 } else { 1200 << rng.below(3) },
            directory_age: 1800 << rng.below(3),
            ignore_ctime: rng.one_in(2),
        }
    }

    pub fn policy(&self) -> Result<Policy, String> {
        let Self { name, age, notice, quarantine, directory_age, ignore_ctime } = self;
        let quarantine = if *quarantine == 0 { String::new() } else { format!("quarantine: {quarantine}s,") };
        let text = format!(
            "mount: /m\nchangelog_user: cl1\nexclude: path under \"{EXCLUDED_DIRECTORY}\"\n\
             rules: [{{name: {name}, action: purge, age: {age}s, notice: {notice}s, {quarantine} \
             every: 5min, \
             empty_directories: {directory_age}s, keep_levels: {KEEP_LEVELS}, ignore_ctime: {ignore_ctime}, \
             unless: xattr.{PIN_XATTR} == \"yes\", exemptions: [{{when: owner == {EXEMPT_OWNER}}}], \
             limits: {{max_share: 100%}}}}]"
        );
        let parsed = config::parse(&text, &NoAccounts).map_err(|error| format!("{text}: {error:?}"))?;
        Ok(parsed.config.policy)
    }
}
