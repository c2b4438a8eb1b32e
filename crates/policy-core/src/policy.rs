//! The rules of a policy file.

use std::time::Duration;

use coordinatool_policy_api::file::OstIndex;

use crate::condition::Condition;
use crate::file::ArchiveId;
use crate::hints::Hints;
use crate::purge::Purge;

#[derive(Debug, Clone, PartialEq)]
pub struct Policy {
    /// No rule acts on these files or on their copies.
    pub exclude: Condition,
    pub rules: Vec<Rule>,
    /// Whether the MDTs let archived files move between them. A FID can then vanish although its file still
    /// needs the copy.
    pub migrate_hsm_allowed: MdtSetting,
}

/// What the policy file states about a parameter of the MDTs. The engine does not read the parameter itself,
/// because its past values matter too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MdtSetting {
    Unknown,
    On,
    Off,
}

impl From<bool> for MdtSetting {
    fn from(is_on: bool) -> Self {
        if is_on { Self::On } else { Self::Off }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct Rule {
    /// Unique within the policy.
    pub name: String,
    pub action: Action,
    pub when: Condition,
    pub unless: Condition,
    /// The time between the starts of two runs.
    pub every: Duration,
    pub limits: Limits,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    Archive {
        quiet: Duration,
        archive: ArchiveId,
        hints: Hints,
    },
    Release {
        watermark: Option<Watermark>,
    },
    Remove {
        grace: Duration,
    },
    /// Keeps one fresh mirror per element of `pools`. `None` accepts any pool.
    ///
    /// With a watermark, the rule adds and resyncs nothing. It only drops surplus mirrors that are on full
    /// OSTs.
    Mirror {
        quiet: Duration,
        pools: Vec<Option<String>>,
        drop_others: bool,
        watermark: Option<Watermark>,
    },
    Resync {
        quiet: Duration,
    },
    Migrate {
        quiet: Duration,
        pool: String,
        watermark: Option<Watermark>,
    },
    /// A migrate rule with `from_osts`. It moves files off these OSTs, and keeps them in their pools.
    Evacuate {
        quiet: Duration,
        osts: Vec<OstIndex>,
    },
    Purge(Box<Purge>),
}

#[derive(Debug, Clone, PartialEq)]
pub struct Watermark {
    /// Considers only the OSTs of this pool.
    pub pool: Option<String>,
    /// Compares each OST with the watermarks, instead of their sum.
    pub per_ost: bool,
    pub high_percent: f64,
    pub low_percent: f64,
}

/// The limits of one run.
#[derive(Debug, Clone, PartialEq)]
pub struct Limits {
    /// `usize::MAX` if the rule has no such limit.
    pub max_files: usize,
    /// The candidates that a run keeps in memory. A run that may take more reads the index again for each further
    /// *round*.
    pub round_files: usize,
    /// A run takes no further file once the files that it has taken add up to this size.
    pub max_bytes: u64,
    /// The percentage of files that a run may take. It is relative to all files in the index, including the
    /// deleted ones for a remove rule.
    pub max_share_percent: f64,
    /// A run stops when at least `min_errors` and more than `max_error_percent` of its actions have failed.
    pub min_errors: u64,
    pub max_error_percent: f64,
    /// The maximum number of unfinished requests or operations.
    pub parallel: usize,
    pub parallel_scope: Scope,
}

/// What a number of threads or requests applies to. A number that a site has set is a total. A default grows with
/// the file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    Total,
    PerMdt,
}

impl Action {
    pub fn name(&self) -> &'static str {
        match self {
            Self::Archive { .. } => "archive",
            Self::Release { .. } => "release",
            Self::Remove { .. } => "remove",
            Self::Mirror { .. } => "mirror",
            Self::Resync { .. } => "resync",
            Self::Migrate { .. } | Self::Evacuate { .. } => "migrate",
            Self::Purge(_) => "purge",
        }
    }

    /// Returns whether the action deletes a copy of data. Such a rule is a dry run until it is enabled.
    pub fn is_destructive(&self) -> bool {
        matches!(self, Self::Release { .. } | Self::Remove { .. } | Self::Mirror { drop_others: true, .. })
            || self.purge().is_some()
    }

    /// Returns whether the action is a request that a mover executes.
    pub fn needs_mover(&self) -> bool {
        matches!(self, Self::Archive { .. } | Self::Remove { .. })
    }

    pub fn watermark(&self) -> Option<&Watermark> {
        match self {
            Self::Release { watermark } | Self::Migrate { watermark, .. } => watermark.as_ref(),
            Self::Mirror { watermark, .. } => watermark.as_ref(),
            Self::Purge(purge) => purge.watermark.as_ref(),
            _ => None,
        }
    }

    /// Returns whether the two actions could contradict each other, so that only the first matching rule
    /// applies.
    fn competes_with(&self, other: &Self) -> bool {
        if self.spares_mirrors_of(other) || other.spares_mirrors_of(self) {
            return false;
        }
        match (self, other) {
            (Self::Archive { .. }, Self::Archive { .. })
            | (Self::Remove { .. }, Self::Remove { .. })
            | (Self::Mirror { .. }, Self::Mirror { .. }) => true,
            (Self::Migrate { pool, .. }, Self::Migrate { pool: other_pool, .. }) => pool != other_pool,
            (Self::Purge(purge), Self::Purge(other)) => purge.competes_with(other),
            _ => false,
        }
    }

    /// Returns whether this action drops mirrors by watermark, but keeps all those that `other` adds.
    fn spares_mirrors_of(&self, other: &Self) -> bool {
        let Self::Mirror { pools: kept, watermark: Some(_), .. } = self else { return false };
        let Self::Mirror { pools: added, drop_others: false, .. } = other else { return false };
        let count = |pools: &[Option<String>], pool| pools.iter().filter(|other| *other == pool).count();
        added.len() <= kept.len()
            && added.iter().all(|pool| pool.is_none() || count(added, pool) <= count(kept, pool))
    }
}

impl Policy {
    /// Returns the earlier rules that take a file away from `rule` if they match it.
    pub fn rules_ahead_of<'a>(&'a self, rule: &'a Rule) -> impl Iterator<Item = &'a Rule> {
        let earlier = self.rules.iter().take_while(|other| other.name != rule.name);
        earlier.filter(|other| other.action.competes_with(&rule.action))
    }

    pub fn conditions(&self) -> impl Iterator<Item = &Condition> {
        let of_rules = self.rules.iter().flat_map(|rule| [&rule.when, &rule.unless]);
        let exemptions = self.purge_rules().flat_map(|(_, purge)| purge.exemptions.iter());
        of_rules.chain(exemptions.map(|exemption| &exemption.when)).chain([&self.exclude])
    }

    pub(crate) fn tests_project(&self) -> bool {
        self.conditions().any(Condition::tests_project)
    }

    /// Returns the names of the extended attributes that any condition tests.
    pub fn xattrs(&self) -> Vec<String> {
        let mut names: Vec<_> = self.conditions().flat_map(Condition::xattrs).collect();
        names.sort();
        names.dedup();
        names
    }

    /// Returns whether two results of [`Self::definition`] cover the same files with the same periods.
    pub(crate) fn differ_only_in_watermarks(one: &str, other: &str) -> bool {
        let is_watermark =
            |line: &&str| line.starts_with("watermark ") || line.starts_with("inode_watermark ");
        one.lines().filter(|line| !is_watermark(line)).eq(other.lines().filter(|line| !is_watermark(line)))
    }

    /// Describes everything that determines which files a rule takes. An approval is valid for one such text,
    /// so changing the format would return every site's rules to dry-run mode.
    pub fn definition(&self, rule: &Rule) -> String {
        let selector = |rule: &Rule| format!("when {} unless {}", rule.when, rule.unless);
        let mut lines =
            vec![rule.action.name().to_owned(), selector(rule), format!("exclude {}", self.exclude)];
        lines.extend(self.rules_ahead_of(rule).map(|ahead| format!("after {}", selector(ahead))));
        if let Some(Watermark { pool, per_ost, high_percent, low_percent }) = rule.action.watermark() {
            let pool = pool.as_deref().unwrap_or("*");
            lines.push(format!("watermark {high_percent} {low_percent} pool {pool} per_ost {per_ost}"));
        }
        match &rule.action {
            Action::Remove { grace } => lines.push(format!("grace {}", grace.as_secs())),
            Action::Mirror { pools, drop_others, .. } => {
                lines.extend(pools.iter().map(|pool| format!("pool {}", pool.as_deref().unwrap_or("*"))));
                lines.push(format!("drop_others {drop_others}"));
            }
            Action::Evacuate { osts, .. } => {
                lines.extend(osts.iter().map(|ost| format!("from_ost {}", ost.0)))
            }
            Action::Purge(purge) => lines.extend(purge.definition()),
            _ => {}
        }
        lines.join("\n")
    }
}
