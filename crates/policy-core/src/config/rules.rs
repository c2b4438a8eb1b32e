//! Reads `exclude` and `rules`, and supplies the defaults of each action.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinatool_base::config::value::parse_switch;
use coordinatool_policy_api::file::OstIndex;
use coordinatool_yaml::{Field, Reader};

use super::error::InvalidValue;
use super::purge;
use crate::condition::{Condition, Context, ParseError, ost_index};
use crate::file::ArchiveId;
use crate::hints::Hints;
use crate::keywords::Keywords;
use crate::layout::parse_pool_name;
use crate::policy::{Action, Limits, Policy, Rule, Scope, Watermark};
use crate::units::{DAY, HOUR, MINUTE, parse_duration, parse_number, parse_percent, parse_size};

/// The number of rules is limited, because each rule has a thread and reads the whole index in each run.
pub(crate) const MAX_RULES: usize = 100;
pub(super) const MAX_NAME_BYTES: usize = 64;
/// A round keeps its candidates in memory: 40 bytes each while it selects them, and about 13 afterwards.
pub(crate) const MAX_FILES: usize = 2_000_000;
pub(crate) const DEFAULT_MAX_FILES: usize = 100_000;
const MAX_PARALLEL_REQUESTS: usize = 100_000;
/// Each release or `lfs` command takes a thread.
pub(crate) const MAX_PARALLEL_OPERATIONS: usize = 256;
/// `LUSTRE_MIRROR_COUNT_MAX` in Lustre 2.12 and 2.15.
const MAX_MIRRORS: usize = 16;
/// Shorter than the default for archiving, so that a file is mirrored or migrated before it is archived.
const DEFAULT_PLACEMENT_QUIET: Duration = MINUTE.saturating_mul(10);

pub(super) const COMMON_KEYS: &[&str] = &["name", "action", "when", "unless", "every", "limits"];
pub(super) const ACTION_KEYS: &[&str] = &[
    "quiet",
    "archive_id",
    "hints",
    "watermark",
    "grace",
    "pools",
    "mirrors",
    "drop_others",
    "pool",
    "from_osts",
];
pub(super) const WATERMARK_KEYS: &[&str] = &["high", "low", "pool", "per_ost"];
pub(super) const LIMIT_KEYS: &[&str] =
    &["max_files", "max_bytes", "max_share", "min_errors", "max_error_rate", "parallel"];

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Archive,
    Release,
    Remove,
    Mirror,
    Resync,
    Migrate,
    Purge,
}

const KINDS: Keywords<Kind> = Keywords {
    noun: "action",
    words: &[
        ("archive", Kind::Archive),
        ("release", Kind::Release),
        ("remove", Kind::Remove),
        ("mirror", Kind::Mirror),
        ("resync", Kind::Resync),
        ("migrate", Kind::Migrate),
        ("purge", Kind::Purge),
    ],
};

impl Kind {
    fn default_limits(self) -> Limits {
        Limits {
            // These three must keep up with all files that users write. A share limits the two that delete data.
            max_files: match self {
                Self::Archive | Self::Release | Self::Purge => usize::MAX,
                Self::Remove | Self::Mirror | Self::Resync | Self::Migrate => DEFAULT_MAX_FILES,
            },
            round_files: MAX_FILES,
            max_bytes: u64::MAX,
            max_share_percent: match self {
                Self::Remove | Self::Purge => 10.0,
                Self::Release => 50.0,
                Self::Archive | Self::Mirror | Self::Resync | Self::Migrate => 100.0,
            },
            min_errors: 100,
            max_error_percent: 50.0,
            parallel: match self {
                Self::Archive | Self::Remove => 1000,
                Self::Release | Self::Purge => 16,
                Self::Mirror | Self::Resync | Self::Migrate => 4,
            },
            // The others wait for the OSTs or the archives.
            parallel_scope: match self {
                Self::Archive | Self::Remove | Self::Purge => Scope::PerMdt,
                Self::Release | Self::Mirror | Self::Resync | Self::Migrate => Scope::Total,
            },
        }
    }

    fn max_parallel(self) -> usize {
        match self {
            Self::Archive | Self::Remove => MAX_PARALLEL_REQUESTS,
            Self::Release | Self::Mirror | Self::Resync | Self::Migrate | Self::Purge => {
                MAX_PARALLEL_OPERATIONS
            }
        }
    }

    fn keys(self) -> &'static [&'static str] {
        match self {
            Self::Archive => &["quiet", "archive_id", "hints"],
            Self::Release => &["watermark"],
            Self::Remove => &["grace"],
            Self::Mirror => &["quiet", "pools", "mirrors", "drop_others", "watermark"],
            Self::Resync => &["quiet"],
            Self::Migrate => &["quiet", "pool", "watermark", "from_osts"],
            Self::Purge => purge::KEYS,
        }
    }
}

pub(super) fn read(reader: &mut Reader, file: &Field<'_>, context: &Context<'_>, policy: &mut Policy) {
    let fields = reader.list(&file.get("rules")).unwrap_or_default();
    if let Some(excess) = fields.get(MAX_RULES) {
        reader.error(&excess.at, format!("a policy can have at most {MAX_RULES} rules"));
    }
    let mut names = BTreeSet::new();
    let rules =
        fields.into_iter().take(MAX_RULES).filter_map(|field| rule(reader, field, &mut names, context));
    policy.rules = rules.collect();
    policy.exclude = exclusion(reader, &file.get("exclude"), |text| Condition::parse(text, context));
}

fn rule(
    reader: &mut Reader,
    field: Field<'_>,
    names: &mut BTreeSet<String>,
    context: &Context<'_>,
) -> Option<Rule> {
    let rule = reader.mapping_with_keys(field, &[COMMON_KEYS, ACTION_KEYS, purge::KEYS].concat())?;
    let name = reader.required(&rule, "name", "a word that identifies the rule");
    let name = reader.parsed(&name, |text| parse_name(text, names));
    let is_purge =
        rule.get("action").text().is_some_and(|action| matches!(KINDS.parse(action), Ok(Kind::Purge)));
    let parse_condition = if is_purge { purge::parse_condition } else { Condition::parse };
    let when = reader.optional(&rule, "when", |text| parse_condition(text, context));
    let unless = exclusion(reader, &rule.get("unless"), |text| parse_condition(text, context));
    let every = reader.optional(&rule, "every", parse_interval);

    // The other keys and their defaults depend on the action.
    let kind = reader.required(&rule, "action", "archive, release, remove, mirror, resync, migrate or purge");
    let kind = reader.parsed(&kind, |text| KINDS.parse(text))?;
    check_keys(reader, &rule, kind);
    let limits = limits(reader, &rule, kind);
    let action = read_action(reader, &rule, kind, context)?;

    let every = every.unwrap_or(match kind {
        Kind::Purge if rule.has("watermark") || rule.has("inode_watermark") => HOUR,
        Kind::Purge => DAY,
        _ if action.watermark().is_some() => MINUTE,
        Kind::Archive | Kind::Mirror | Kind::Resync => 5 * MINUTE,
        Kind::Release | Kind::Remove | Kind::Migrate => HOUR,
    });
    Some(Rule { name: name?, action, when: when.unwrap_or(Condition::Constant(true)), unless, every, limits })
}

fn check_keys(reader: &mut Reader, rule: &Field<'_>, kind: Kind) {
    let action = KINDS.word(kind);
    for (key, entry) in rule.entries() {
        let key = key.text.as_str();
        let is_action_key = ACTION_KEYS.contains(&key) || purge::KEYS.contains(&key);
        if is_action_key && !kind.keys().contains(&key) {
            reader.error(
                &entry.at,
                format!(
                    "not a key of {action} rules; the keys specific to such rules are: {}",
                    kind.keys().join(", ")
                ),
            );
        }
    }
    let is_narrowed = rule.has("when") || rule.has("watermark") || rule.has("from_osts");
    if matches!(kind, Kind::Release | Kind::Migrate) && !is_narrowed {
        reader.error(
            &rule.at,
            format!(
                "this rule would {action} every file; add `when` or `watermark`, or `when: true` if that is \
                 intended"
            ),
        );
    }
}

/// Reads the keys that belong to the rule's kind of action. Each invalid value is recorded as an error of the
/// file. The result is `None` only if `grace`, `pool` or `from_osts` is missing or invalid, so `Some` does
/// not mean that the rule is valid.
fn read_action(reader: &mut Reader, rule: &Field<'_>, kind: Kind, context: &Context<'_>) -> Option<Action> {
    // `quiet` is the time for which a file must have been unchanged.
    let default_quiet = if kind == Kind::Archive { HOUR } else { DEFAULT_PLACEMENT_QUIET };
    let quiet = reader.optional(rule, "quiet", parse_duration).unwrap_or(default_quiet);
    let watermark = watermark(reader, rule.get("watermark"));

    Some(match kind {
        Kind::Archive => {
            let archive_id = reader.optional(rule, "archive_id", |text| parse_number(text, 1..=u32::MAX));
            let hints = reader.optional(rule, "hints", Hints::parse).unwrap_or_default();
            Action::Archive { quiet, archive: archive_id.map_or(ArchiveId::UNSPECIFIED, ArchiveId), hints }
        }
        Kind::Release => Action::Release { watermark },
        Kind::Remove => {
            let grace =
                reader.required(rule, "grace", "the time for which files can be undeleted, such as 30d");
            Action::Remove { grace: reader.parsed(&grace, parse_duration)? }
        }
        Kind::Mirror => mirror_action(reader, rule, quiet, watermark),
        Kind::Resync => Action::Resync { quiet },
        Kind::Migrate if rule.has("from_osts") => {
            Action::Evacuate { quiet, osts: osts_to_empty(reader, rule)? }
        }
        Kind::Migrate => Action::Migrate { quiet, pool: migration_pool(reader, rule)?, watermark },
        Kind::Purge => Action::Purge(Box::new(purge::read(reader, rule, watermark, context))),
    })
}

/// Returns the pool to fill. A watermark must name another pool, because moving files within one frees no
/// space.
fn migration_pool(reader: &mut Reader, rule: &Field<'_>) -> Option<String> {
    let pool = reader.required(rule, "pool", "the pool that the files move to");
    let pool = reader.parsed(&pool, parse_pool_name)?;

    let Some(watermark) = rule.find("watermark") else { return Some(pool) };
    let source = reader.required(&watermark, "pool", "the pool that the files leave");
    if source.text() == Some(&pool) {
        reader.error(
            &source.at,
            "`watermark.pool` and `pool` are the same; set `watermark.pool` to the pool to empty, and \
             `pool` to the pool to fill",
        );
    }
    Some(pool)
}

fn osts_to_empty(reader: &mut Reader, rule: &Field<'_>) -> Option<Vec<OstIndex>> {
    for conflicting in ["pool", "watermark"].into_iter().filter_map(|key| rule.find(key)) {
        reader.error(
            &conflicting.at,
            "`from_osts` keeps each file in its pool, and takes neither `pool` nor `watermark`; to move the \
             files of an OST to another pool, replace `from_osts` by a condition such as `when: ost == 3`",
        );
    }

    let osts = reader.each_parsed(&rule.get("from_osts"), ost_index)?;
    Some(osts.into_iter().map(OstIndex).collect())
}

fn mirror_action(
    reader: &mut Reader,
    rule: &Field<'_>,
    quiet: Duration,
    watermark: Option<Watermark>,
) -> Action {
    let pools = mirror_pools(reader, rule);
    let drop_others = reader.optional(rule, "drop_others", parse_switch).unwrap_or(false);
    if let Some(field) = rule.find("watermark") {
        if !drop_others {
            reader.error(
                &field.at,
                "a mirror rule with a watermark drops mirrors and creates none; add `drop_others: true`",
            );
        }
        if let Some(pool) = watermark.as_ref().and_then(|watermark| watermark.pool.as_ref())
            && pools.iter().flatten().any(|kept| kept == pool)
        {
            reader.error(
                &field.at,
                format!(
                    "`watermark.pool` and `pools` both name \"{pool}\"; set `watermark.pool` to the pool to \
                     empty, and `pools` to the mirrors to keep"
                ),
            );
        }
    }
    Action::Mirror { quiet, pools, drop_others, watermark }
}

fn mirror_pools(reader: &mut Reader, rule: &Field<'_>) -> Vec<Option<String>> {
    if !rule.has("pools") && !rule.has("mirrors") {
        reader.error(&rule.at, "a mirror rule needs `pools`, `mirrors` or both");
    }
    let named = reader.each_parsed(&rule.get("pools"), parse_pool_name);
    let mut pools: Vec<_> = named.into_iter().flatten().map(Some).collect();
    if pools.len() > MAX_MIRRORS {
        reader.error(&rule.at, format!("a file can have at most {MAX_MIRRORS} mirrors"));
    } else if let Some(count) =
        reader.optional(rule, "mirrors", |text| parse_number(text, pools.len().max(1)..=MAX_MIRRORS))
    {
        pools.resize(count, None);
    }
    pools
}

fn watermark(reader: &mut Reader, field: Field<'_>) -> Option<Watermark> {
    let field = reader.mapping_with_keys(field, WATERMARK_KEYS)?;
    let mut percent = |key, meaning| {
        let level = reader.required(&field, key, meaning);
        reader.parsed(&level, parse_percent)
    };
    let high = percent("high", "the usage at which the rule starts, such as 85%");
    let low = percent("low", "the usage at which the rule stops, such as 80%");
    let watermark = Watermark {
        pool: reader.optional(&field, "pool", parse_pool_name),
        per_ost: reader.optional(&field, "per_ost", parse_switch).unwrap_or(true),
        high_percent: high?,
        low_percent: low?,
    };
    if watermark.low_percent > watermark.high_percent {
        reader.error(&field.at, "`low` must not be above `high`");
    }
    Some(watermark)
}

fn limits(reader: &mut Reader, rule: &Field<'_>, kind: Kind) -> Limits {
    let default = kind.default_limits();
    let Some(field) = reader.mapping_with_keys(rule.get("limits"), LIMIT_KEYS) else { return default };

    let max_files = reader.optional(&field, "max_files", |text| parse_number(text, 1..=MAX_FILES));
    let max_bytes = reader.optional(&field, "max_bytes", |text| nonzero(parse_size(text)?));
    let max_share = reader.optional(&field, "max_share", |text| nonzero(parse_percent(text)?));
    let min_errors = reader.optional(&field, "min_errors", |text| parse_number(text, 1..=MAX_FILES as u64));
    let max_error_rate = reader.optional(&field, "max_error_rate", parse_percent);
    let parallel = reader.optional(&field, "parallel", |text| parse_number(text, 1..=kind.max_parallel()));

    Limits {
        max_files: max_files.unwrap_or(default.max_files),
        round_files: default.round_files,
        max_bytes: max_bytes.unwrap_or(default.max_bytes),
        max_share_percent: max_share.unwrap_or(default.max_share_percent),
        min_errors: min_errors.unwrap_or(default.min_errors),
        max_error_percent: max_error_rate.unwrap_or(default.max_error_percent),
        parallel: parallel.unwrap_or(default.parallel),
        parallel_scope: if parallel.is_some() { Scope::Total } else { default.parallel_scope },
    }
}

/// Reads one condition, or a list of which any one excludes a file.
fn exclusion(
    reader: &mut Reader,
    field: &Field<'_>,
    parse: impl Fn(&str) -> Result<Condition, ParseError>,
) -> Condition {
    let conditions = reader.each_parsed(field, parse);
    Condition::any(conditions.unwrap_or_default())
}

/// Parses the name of a rule. Only a few characters are allowed, because names appear unescaped in commands,
/// URLs and the labels of metrics.
fn parse_name(text: &str, taken: &mut BTreeSet<String>) -> Result<String, InvalidValue> {
    let is_valid = text.len() <= MAX_NAME_BYTES
        && text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c));
    if !is_valid {
        return Err(InvalidValue::RuleName);
    }
    if !taken.insert(text.to_owned()) {
        return Err(InvalidValue::RepeatedRuleName(text.to_owned()));
    }
    Ok(text.to_owned())
}

pub(super) fn parse_interval(text: &str) -> Result<Duration, InvalidValue> {
    nonzero(parse_duration(text)?)
}

fn nonzero<T: Default + PartialEq>(value: T) -> Result<T, InvalidValue> {
    if value == T::default() { Err(InvalidValue::Zero) } else { Ok(value) }
}
