//! Converts triggers and run parameters into `every`, `watermark` and `limits` (`policy_run_cfg.c`).

use super::actions::Kind;
use super::criteria::Formula;
use super::tree::Block;
use super::{Notes, Result, values};
use crate::config::{DEFAULT_MAX_FILES, MAX_FILES, MAX_PARALLEL_OPERATIONS};
use crate::layout::parse_pool_name;
use crate::units::{format_duration, format_size};

const TRIGGER_KEYS: &[&str] = &[
    "trigger_on",
    "check_interval",
    "max_action_count",
    "max_action_volume",
    "action_params",
    "post_trigger_wait",
    "alert_high",
    "alert_low",
];
const THRESHOLD_KEYS: &[&str] = &["high_threshold_pct", "low_threshold_pct"];
const COUNT_KEYS: &[&str] = &["high_threshold_cnt", "low_threshold_cnt"];
const CONVERTED_PARAMETERS: &[&str] = &[
    "action",
    "action_params",
    "lru_sort_attr",
    "max_action_count",
    "max_action_volume",
    "nb_threads",
    "suspend_error_pct",
    "suspend_error_min",
    "schedulers",
    "rate_limit",
];
/// The parameters that the conversion drops. Dropping them does not make a policy take more files.
const TUNING_PARAMETERS: &[&str] = &[
    "action_timeout",
    "check_actions_interval",
    "check_actions_on_startup",
    "db_result_size_max",
    "maint_min_apply_delay",
    "post_sched_match",
    "pre_maintenance_window",
    "pre_sched_match",
    "queue_size",
    "recheck_ignored_classes",
    "recheck_ignored_entries",
    "report_actions",
    "report_interval",
    "reschedule_delay_ms",
];

pub(super) fn check_parameters(parameters: &Block, notes: &mut Notes) -> Result<()> {
    parameters.reject_keys_except(&[CONVERTED_PARAMETERS, TUNING_PARAMETERS].concat())?;
    if let Some(schedulers) = parameters.optional("schedulers")? {
        if !matches!(schedulers.text()?, "" | "common.rate_limit") {
            return Err(schedulers.place.error("the only supported scheduler is common.rate_limit"));
        }
        notes.insert("`rate_limit` was dropped; `parallel` in `limits` bounds the load instead".to_owned());
    }
    Ok(())
}

pub(super) struct Watermark {
    pub yaml_line: String,
    /// Robinhood takes only the files whose layout names the trigger's pool (`set_target_filter` in
    /// `policy_run.c`).
    pub file_condition: Formula,
}

/// Returns the watermark of each rule that the trigger needs. A periodic trigger has none.
///
/// A trigger on the usage is accepted only in a policy that releases or purges files.
pub(super) fn watermarks(trigger: &Block, kind: Kind) -> Result<Vec<Watermark>> {
    let trigger_on = trigger.required("trigger_on")?;
    let (name, pools) = trigger_on.value_and_arguments()?;
    let scopes = match (name.to_ascii_lowercase().as_str(), pools, kind) {
        ("periodic" | "scheduled", [], _) => {
            trigger.reject_keys_except(TRIGGER_KEYS)?;
            return Ok(Vec::new());
        }
        ("global_usage", [], Kind::PurgeFiles) if trigger.optional("high_threshold_cnt")?.is_some() => {
            return Ok(vec![inode_watermark(trigger)?]);
        }
        ("ost_usage", [], Kind::Release | Kind::PurgeFiles) => vec![Scope::EachOst],
        ("global_usage", [], Kind::Release | Kind::PurgeFiles) => vec![Scope::FileSystem],
        // A watermark has one pool, so each pool needs its own rule.
        ("pool_usage", [_, ..], Kind::Release | Kind::PurgeFiles) => {
            let scopes = pools.iter().map(|pool| parse_pool_name(pool).map(Scope::Pool));
            scopes.collect::<std::result::Result<_, _>>().map_err(|cause| trigger_on.place.error(cause))?
        }
        _ => {
            let message = format!("this `{name}` trigger cannot be converted for {} rules", kind.name());
            return Err(trigger_on.place.error(message));
        }
    };

    trigger.reject_keys_except(&[TRIGGER_KEYS, THRESHOLD_KEYS].concat())?;
    let high = trigger.required("high_threshold_pct")?.parse(values::percent)?;
    let low = trigger.required("low_threshold_pct")?.parse(values::percent)?;
    Ok(scopes.into_iter().map(|scope| scope.watermark(high, low)).collect())
}

fn inode_watermark(trigger: &Block) -> Result<Watermark> {
    trigger.reject_keys_except(&[TRIGGER_KEYS, COUNT_KEYS].concat())?;
    let high = trigger.required("high_threshold_cnt")?.parse(values::count)?;
    let low = trigger.required("low_threshold_cnt")?.parse(values::count)?;
    let yaml_line = format!("inode_watermark: {{high: {high}, low: {low}}}");
    Ok(Watermark { yaml_line, file_condition: Formula::Constant(true) })
}

/// The space whose usage a trigger measures.
enum Scope {
    EachOst,
    FileSystem,
    Pool(String),
}

impl Scope {
    fn watermark(self, high: f64, low: f64) -> Watermark {
        let (keys, file_condition) = match self {
            Self::EachOst => (String::new(), Formula::Constant(true)),
            Self::FileSystem => (", per_ost: false".to_owned(), Formula::Constant(true)),
            Self::Pool(pool) => {
                (format!(", per_ost: false, pool: {pool}"), Formula::Leaf(format!("pool == \"{pool}\"")))
            }
        };
        Watermark { yaml_line: format!("watermark: {{high: {high}%, low: {low}%{keys}}}"), file_condition }
    }
}

/// Returns the lines `every` and `limits`.
pub(super) fn schedule(
    trigger: &Block,
    parameters: &Block,
    kind: Kind,
    notes: &mut Notes,
) -> Result<Vec<String>> {
    let limits = limit_entries(trigger, parameters, kind, notes)?;
    let every = trigger.required("check_interval")?.parse(values::duration)?;

    let mut lines = vec![format!("every: {}", format_duration(every))];
    if !limits.is_empty() {
        lines.push(format!("limits: {{{}}}", limits.join(", ")));
    }
    Ok(lines)
}

/// Converts the caps, the error thresholds and the thread count into entries of the YAML mapping `limits`.
/// Adds a note for each limit that robinhood does not have.
fn limit_entries(trigger: &Block, parameters: &Block, kind: Kind, notes: &mut Notes) -> Result<Vec<String>> {
    let mut limits = Vec::new();
    let file_cap = lower_cap(trigger, parameters, "max_action_count", values::count)?;
    limits.extend(max_files_entry(file_cap, kind, notes));
    // All rules except archive rules have a default `max_share`.
    if kind != Kind::Archive {
        notes.insert(
            "a run is also limited to a percentage of all files; see `max_share` in `limits`".to_owned(),
        );
    }
    if let Some(bytes) = lower_cap(trigger, parameters, "max_action_volume", values::size)? {
        limits.push(format!("max_bytes: {}", format_size(bytes)));
    }

    // The error thresholds are converted only if both are above zero. Otherwise the engine's defaults apply.
    if let Some(errors @ 1..) = parameters.parse("suspend_error_min", values::count)?
        && let Some(rate) = parameters.parse("suspend_error_pct", values::percent)?
        && rate > 0.0
    {
        limits.push(format!("min_errors: {errors}, max_error_rate: {rate}%"));
    }

    // `nb_threads` limits only releases. For archives and removes, robinhood's threads only submit requests,
    // and do not wait for them.
    if let (Kind::Release, Some(threads)) = (kind, parameters.parse("nb_threads", values::count)?) {
        limits.push(format!("parallel: {}", threads.min(MAX_PARALLEL_OPERATIONS as u64)));
    }
    Ok(limits)
}

/// Both blocks can have a cap. The lower one applies, and zero means none (`set_limits` in
/// `policy_triggers.c`).
fn lower_cap(
    trigger: &Block,
    parameters: &Block,
    key: &str,
    parser: fn(&str) -> Option<u64>,
) -> Result<Option<u64>> {
    let caps = [trigger.parse(key, parser)?, parameters.parse(key, parser)?];
    Ok(caps.into_iter().flatten().filter(|cap| *cap > 0).min())
}

/// Returns the entry `max_files`. A note explains where our cap differs from robinhood's.
fn max_files_entry(cap: Option<u64>, kind: Kind, notes: &mut Notes) -> Option<String> {
    let Some(files) = cap else {
        if matches!(kind, Kind::Remove) {
            notes.insert(format!(
                "robinhood had no limit, but a run now handles at most {DEFAULT_MAX_FILES} files; if you need \
                 more, raise `max_files` in `limits`, or shorten `every`"
            ));
        }
        return None;
    };

    if files > MAX_FILES as u64 {
        notes.insert(format!(
            "`max_action_count` was lowered to {MAX_FILES}, the largest value that `max_files` allows"
        ));
    }
    Some(format!("max_files: {}", files.min(MAX_FILES as u64)))
}
