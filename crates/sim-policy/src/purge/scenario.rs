//! The properties of a site that a seed chooses.

use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::config::{self, NoAccounts};
use coordinatool_policy_core::file::Attributes;
use coordinatool_policy_core::policy::Policy;
use coordinatool_sim_common::rng::Rng;

use crate::file_system::PIN_XATTR;

pub const EXCLUDED_DIRECTORY: &str = "keep";
pub const KEEP_LEVELS: usize = 1;
/// With two rules, the first one takes only the files of this owner.
const FIRST_OWNER: u32 = 1;
pub const EXEMPT_OWNER: u32 = 3;
pub const EXEMPT_GROUP: u32 = 4;
pub const TEMPORARILY_EXEMPT_OWNER: u32 = 2;
const LAST_EXEMPT_DAY: &str = "2027-01-15";
/// When that day has ended in all time zones: four hours after the first turn.
const END_OF_EXEMPTION: Timestamp = Timestamp(1_800_100_800);
pub const NO_CAP: u64 = 1000;

#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    pub turns: u32,
    pub files: u64,
    pub scan_only: bool,
    /// Each of the two hosts has an index of its own, as with SQLite.
    pub has_local_indexes: bool,
    /// The MDT forgets the append-only flag, as after a failover of ldiskfs.
    pub loses_flags: bool,
    /// The clock of the engine is then never ahead.
    pub is_mds_clock_ahead: bool,
    /// Backups of different ages replace the index in turn.
    pub restores_often: bool,
    /// Lustre often refuses to give a name back, or to create a batch for such files.
    pub lacks_space: bool,
    pub has_two_rules: bool,
    pub watermark: Option<Watermark>,
    pub interrupt_odds: u64,
    pub error_odds: u64,
    pub fault_odds: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource {
    /// Each regular file takes one percent of the space.
    Space,
    Inodes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watermark {
    pub resource: Resource,
    pub high: u64,
    pub low: u64,
}

impl Scenario {
    pub fn generate(rng: &mut Rng) -> Self {
        let files = rng.between(3, 12);
        let low = rng.between(files / 3, files * 2 / 3);
        let watermark = match rng.below(8) {
            0 => Some(Watermark { resource: Resource::Space, high: low + 1, low }),
            // The directories need inodes too.
            1 => Some(Watermark { resource: Resource::Inodes, high: low + 7, low: low + 6 }),
            _ => None,
        };
        Self {
            turns: 100 << rng.below(2),
            files,
            scan_only: rng.one_in(4),
            has_local_indexes: rng.one_in(3),
            loses_flags: rng.one_in(2),
            is_mds_clock_ahead: rng.one_in(8),
            restores_often: rng.one_in(16),
            has_two_rules: rng.one_in(if watermark.is_some() { 2 } else { 8 }),
            watermark,
            interrupt_odds: 32 << rng.below(3),
            error_odds: 200 << rng.below(5),
            fault_odds: 1 << rng.below(4),
            lacks_space: rng.one_in(3),
        }
    }
}

/// The owners whose files and directories a rule takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owners {
    All,
    First,
    /// An earlier rule has the first owner.
    Others,
}

/// The part of a purge rule that the administrator approves. All times are in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rule {
    pub name: &'static str,
    pub owners: Owners,
    pub age: i64,
    pub notice: i64,
    pub quarantine: i64,
    pub directory_age: i64,
    pub ignore_ctime: bool,
}

impl Rule {
    fn generate(name: &'static str, owners: Owners, rng: &mut Rng) -> Self {
        Self {
            name,
            owners,
            age: 1800 << rng.below(3),
            notice: 600 << rng.below(3),
            quarantine: if rng.one_in(3) { 0 } else { 1200 << rng.below(3) },
            directory_age: 1800 << rng.below(3),
            ignore_ctime: rng.one_in(2),
        }
    }

    pub fn takes_files_of(&self, owner: u32) -> bool {
        match self.owners {
            Owners::All => true,
            Owners::First => owner == FIRST_OWNER,
            Owners::Others => owner != FIRST_OWNER,
        }
    }
}

/// The settings that all rules have, and that can change without a new approval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Safeguards {
    pub has_temporary_exemption: bool,
    pub max_files: u64,
    pub round_files: usize,
}

impl Safeguards {
    pub fn generate(rng: &mut Rng) -> Self {
        let max_files = if rng.one_in(6) { rng.between(1, 3) } else { NO_CAP };
        let round_files = if rng.one_in(4) { rng.between(1, 2) } else { NO_CAP } as usize;
        Self { has_temporary_exemption: rng.one_in(4), max_files, round_files }
    }

    pub fn exempts(&self, file: &Attributes, now: Timestamp) -> bool {
        let owner = file.uid;
        owner == EXEMPT_OWNER
            || file.gid == EXEMPT_GROUP
            || (self.has_temporary_exemption && owner == TEMPORARILY_EXEMPT_OWNER && now < END_OF_EXEMPTION)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyFile {
    pub rules: Vec<Rule>,
    pub safeguards: Safeguards,
    pub watermark: Option<Watermark>,
}

impl PolicyFile {
    pub fn generate(scenario: &Scenario, rng: &mut Rng) -> Self {
        let name = if rng.one_in(4) { "other" } else { "scratch" };
        let rules = if scenario.has_two_rules && !rng.one_in(4) {
            vec![Rule::generate("first", Owners::First, rng), Rule::generate(name, Owners::Others, rng)]
        } else {
            vec![Rule::generate(name, Owners::All, rng)]
        };
        Self { rules, safeguards: Safeguards::generate(rng), watermark: scenario.watermark }
    }

    pub fn parse(&self) -> Result<Policy, String> {
        let mut text =
            format!("mount: /m\nchangelog_user: cl1\nexclude: path under \"{EXCLUDED_DIRECTORY}\"\nrules:\n");
        for rule in &self.rules {
            text += &format!("  - {{{}}}\n", self.keys_of(rule).join(", "));
        }
        let parsed = config::parse(&text, &NoAccounts).map_err(|error| format!("{text}: {error:?}"))?;
        let mut policy = parsed.config.policy;
        for rule in &mut policy.rules {
            rule.limits.round_files = self.safeguards.round_files;
        }
        Ok(policy)
    }

    fn keys_of(&self, rule: &Rule) -> Vec<String> {
        let Rule { name, age, notice, quarantine, directory_age, ignore_ctime, .. } = rule;
        let mut keys = vec![
            format!("name: {name}, action: purge, every: 5min, age: {age}s, notice: {notice}s"),
            format!("ignore_ctime: {ignore_ctime}, unless: xattr.{PIN_XATTR} == \"yes\""),
            format!("empty_directories: {directory_age}s, keep_levels: {KEEP_LEVELS}"),
            format!("limits: {{max_share: 100%, max_files: {}}}", self.safeguards.max_files),
        ];
        if *quarantine > 0 {
            keys.push(format!("quarantine: {quarantine}s"));
        }
        if rule.owners == Owners::First {
            keys.push(format!("when: owner == {FIRST_OWNER}"));
        }

        let mut exemptions = format!("{{when: owner == {EXEMPT_OWNER} or group == {EXEMPT_GROUP}}}");
        if self.safeguards.has_temporary_exemption {
            exemptions +=
                &format!(", {{when: owner == {TEMPORARILY_EXEMPT_OWNER}, until: {LAST_EXEMPT_DAY}}}");
        }
        keys.push(format!("exemptions: [{exemptions}]"));

        keys.extend(self.watermark.map(|Watermark { resource, high, low }| match resource {
            Resource::Space => format!("watermark: {{high: {high}%, low: {low}%}}"),
            Resource::Inodes => format!("inode_watermark: {{high: {high}, low: {low}}}"),
        }));
        keys
    }
}
