//! Generates a site and its rules.

use std::path::Path;
use std::time::Duration;

use coordinatool_policy_core::condition::{Condition, Context, NoAccounts};
use coordinatool_policy_core::file::ArchiveId;
use coordinatool_policy_core::hints::Hints;
use coordinatool_policy_core::policy::{Action, Limits, Policy, Rule, Scope, Watermark};
use coordinatool_sim_common::lustre_version::LustreVersion;
use coordinatool_sim_common::rng::Rng;

use super::pools::{EVACUATED_OST, mirror_rules};
use crate::file_system::PIN_XATTR;

/// The policy excludes this directory of the root.
pub const EXCLUDED_DIRECTORY: &str = "keep";
/// Files with this extended attribute or project must not be released.
pub const PINNED_PROJECT: u32 = 7;
/// The pool of each OST.
pub const POOLS: [&str; 4] = ["fast", "fast", "slow", "slow"];
pub const OST_BYTES: u64 = 2000;

#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    pub lustre: LustreVersion,
    pub files: u64,
    pub turns: u64,
    pub scan_only: bool,
    /// Another changelog user keeps all records in the logs.
    pub has_other_reader: bool,
    /// See [`crate::file_system::Namespace::flags_open_files`]. Half of the seeds for Lustre 2.17 and later set
    /// this field to false, to cover Lustre 2.16 too.
    pub flags_open_files: bool,
    pub can_check_copies: bool,
    pub mdt_limit: Option<u64>,
    /// On average, one in this many calls is interrupted by other events.
    pub interrupt_odds: u64,
    /// On average, one in this many calls fails.
    pub error_odds: u64,
    /// In calls that handle several files, one in this many files gets an error on average.
    pub file_error_odds: u64,
    /// The reader of the second MDT alternately works and hangs for this long.
    pub reader_lag_ms: Option<u64>,
    /// All files start with a copy, and only the remove rule runs until the faults stop. Without this
    /// setting, few removals would be hit by a fault, because a removal takes many steps of several workers.
    pub favors_removal: bool,
    /// The OSTs report their initial usage until the faults stop.
    pub has_snapshot: bool,
}

impl Scenario {
    pub fn generate(lustre: LustreVersion, rng: &mut Rng) -> Self {
        Self {
            lustre,
            files: if rng.one_in(500) { 300 } else { rng.between(4, 14) },
            turns: rng.between(60, 260),
            scan_only: rng.one_in(6),
            has_other_reader: rng.one_in(4),
            flags_open_files: rng.one_in(2) && lustre >= LustreVersion::V2_17,
            can_check_copies: !rng.one_in(4),
            mdt_limit: rng.one_in(2).then(|| rng.between(2, 12)),
            interrupt_odds: 8 << rng.below(4),
            error_odds: 100 << rng.below(5),
            file_error_odds: 4 << rng.below(7),
            reader_lag_ms: rng.one_in(3).then(|| rng.between(20_000, 200_000)),
            favors_removal: rng.one_in(3),
            has_snapshot: rng.one_in(4),
        }
    }

    /// Returns whether the site has so many files that a run of a rule may act on only a share of them.
    pub fn is_large(&self) -> bool {
        self.files > 100
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placement {
    None,
    /// One mirror on each pool.
    Mirror,
    /// One mirror on the slow pool, and no other.
    MirrorAndDrop,
    /// Move to the slow pool, and resync the users' own mirrors.
    MigrateAndResync,
    /// Keep one mirror on the slow pool, and drop the mirrors that are on full OSTs of the fast pool.
    DropFromFullOsts,
    /// Empty one OST of the fast pool.
    Evacuate,
}

/// The settings that the administrator intends the rules to have. The checker reads these settings, and not
/// the conditions in the policy. Times are in seconds.
#[derive(Debug, Clone)]
pub struct Rules {
    pub every: u64,
    pub quiet: u64,
    pub archive: ArchiveId,
    pub release_age: u64,
    pub watermark: Option<Watermark>,
    pub grace: u64,
    pub placement: Placement,
    /// Whether the policy excludes a directory. A policy without an exclusion tests no path, so it can also
    /// remove copies whose last paths are not proven.
    pub excludes_directory: bool,
    /// The value of `migrate_hsm_allowed` in the policy. The MDTs use the same value.
    pub migrate_hsm_allowed: bool,
    pub limits: Limits,
}

impl Rules {
    pub fn generate(rng: &mut Rng, scenario: &Scenario) -> Self {
        let is_capped = !scenario.is_large() && rng.one_in(2);
        Self {
            every: rng.between(2, 30),
            quiet: rng.between(1, 40),
            archive: ArchiveId(rng.below(3) as u32),
            release_age: rng.between(1, 60),
            watermark: rng.one_in(3).then(|| Watermark {
                pool: rng.one_in(2).then(|| "fast".to_owned()),
                per_ost: rng.one_in(2),
                high_percent: 25.0,
                low_percent: 15.0,
            }),
            grace: 1 << rng.below(8),
            placement: match rng.below(6) {
                0 => Placement::Mirror,
                1 => Placement::MirrorAndDrop,
                2 => Placement::MigrateAndResync,
                _ => Placement::None,
            },
            excludes_directory: if scenario.scan_only { rng.one_in(3) } else { !rng.one_in(4) },
            migrate_hsm_allowed: rng.one_in(2),
            limits: Limits {
                max_files: if is_capped { rng.between(1, 5) as usize } else { 1000 },
                round_files: if rng.one_in(4) && !scenario.is_large() {
                    rng.between(1, 3) as usize
                } else {
                    1000
                },
                max_bytes: if is_capped { rng.between(300, 3000) } else { u64::MAX },
                max_share_percent: 10.0,
                min_errors: rng.between(1, 4),
                max_error_percent: 50.0,
                parallel: if scenario.is_large() { 60 } else { rng.between(1, 5) as usize },
                parallel_scope: if rng.one_in(2) { Scope::PerMdt } else { Scope::Total },
            },
        }
    }

    pub fn change(&mut self, rng: &mut Rng) {
        match rng.below(3) {
            0 => self.archive = ArchiveId(rng.below(3) as u32),
            1 => self.release_age = rng.between(1, 60),
            _ => self.grace = 1 << rng.below(8),
        }
    }

    pub fn policy(&self) -> Result<Policy, String> {
        let rule = |action: Action| Rule {
            name: action.name().to_owned(),
            action,
            when: Condition::Constant(true),
            unless: Condition::Constant(false),
            every: Duration::from_secs(self.every),
            limits: self.limits.clone(),
        };
        let quiet = Duration::from_secs(self.quiet);
        let mirror = |pools: &[&str], drop_others| {
            let pools = pools.iter().map(|pool| Some((*pool).to_owned())).collect();
            rule(Action::Mirror { quiet, pools, drop_others, watermark: None })
        };
        let mut rules = vec![
            rule(Action::Archive { quiet, archive: self.archive, hints: Hints::default() }),
            Rule {
                when: condition(&format!("last_access > {}s", self.release_age))?,
                unless: condition(&format!("xattr.{PIN_XATTR} == \"yes\" or project == {PINNED_PROJECT}"))?,
                ..rule(Action::Release { watermark: self.watermark.clone() })
            },
            rule(Action::Remove { grace: Duration::from_secs(self.grace) }),
        ];
        match self.placement {
            Placement::None => {}
            Placement::DropFromFullOsts => rules.extend(mirror_rules(quiet, rule)),
            Placement::Evacuate => rules.push(rule(Action::Evacuate { quiet, osts: vec![EVACUATED_OST] })),
            Placement::Mirror => rules.push(mirror(&["fast", "slow"], false)),
            Placement::MirrorAndDrop => rules.push(mirror(&["slow"], true)),
            Placement::MigrateAndResync => {
                rules.push(rule(Action::Migrate { quiet, pool: "slow".to_owned(), watermark: None }));
                rules.push(rule(Action::Resync { quiet }));
            }
        }
        let exclude = if self.excludes_directory {
            condition(&format!("path under \"{EXCLUDED_DIRECTORY}\""))?
        } else {
            Condition::Constant(false)
        };
        Ok(Policy { exclude, rules, migrate_hsm_allowed: self.migrate_hsm_allowed.into() })
    }
}

fn condition(text: &str) -> Result<Condition, String> {
    let context = Context { mount: Path::new("/mnt/lustre"), accounts: &NoAccounts };
    Condition::parse(text, &context).map_err(|error| format!("cannot parse `{text}`: {error}"))
}
