//! Assembles the response to `GET /api/v1/policy/status`.

mod catalog;
mod description;

use std::time::Duration;

use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_api::rule::RuleState;
use coordinatool_policy_api::status::{ChangelogStatus, EngineStatus, IndexStatus, RuleStatus, Status};
use coordinatool_policy_api::time::Timestamp;

pub use self::catalog::with_catalogs;
use crate::alerts;
use crate::documents;
use crate::documents::{Controls, Cursors, IndexerState};
use crate::policy::Policy;
use crate::ports::{Index, Queue, Result};
use crate::survey;

/// An index that is further behind the file system counts as incomplete.
pub(crate) const MAX_INDEX_LAG: Duration = Duration::from_secs(3600);

/// The status of a standby, or of an engine that cannot read its index.
pub fn without_index(engine: EngineStatus, time: Timestamp) -> Status {
    with_alerts(Status { time, engine, ..Status::default() })
}

/// Reads the status from the documents that the workers store. `mdts` are the MDTs that have a reader.
pub fn load(
    engine: EngineStatus,
    policy: &Policy,
    mdts: &[MdtIndex],
    index: &dyn Index,
    time: Timestamp,
) -> Result<Status> {
    let indexer: IndexerState = documents::load(index, IndexerState::KEY)?;
    let controls: Controls = documents::load(index, Controls::KEY)?;
    let cursors = Cursors::load(index, mdts)?;
    let changelogs = changelog_statuses(&indexer, &cursors);
    let index_status = index_status(indexer, &cursors, index)?;

    // The headline has the totals of the last survey, which is a periodic pass over the whole index.
    let mut headline = survey::load_usage(index)?.map(|usage| usage.headline);
    if let Some(headline) = &mut headline {
        // A changelog gap is noticed only after it has begun, so it can also affect a survey that seemed
        // complete.
        headline.complete &= index_status.complete;
    }

    let rules = rule_statuses(policy, &controls, index)?;
    let status = Status {
        time,
        engine,
        index: Some(index_status),
        headline,
        changelogs,
        paused: controls.paused,
        rules,
        catalogs: Vec::new(),
        alerts: Vec::new(),
    };
    Ok(with_alerts(status))
}

fn with_alerts(status: Status) -> Status {
    Status { alerts: alerts::find(&status), ..status }
}

pub fn index_status(indexer: IndexerState, cursors: &Cursors, index: &dyn Index) -> Result<IndexStatus> {
    let length = |queue| index.queue_size(queue).map(|size| size.changes);
    let unreadable = length(Queue::FailedChanges)? + length(Queue::FailedDirectories)?;
    let lag = indexer.uptime.since(indexer.changes_applied_until);
    Ok(IndexStatus {
        complete: indexer.is_complete(cursors) && unreadable == 0 && lag <= MAX_INDEX_LAG,
        running_scan: indexer.running_scan,
        completed_scan: indexer.completed_scan,
        backlog: length(Queue::Changes)?,
        lag_seconds: lag.as_secs(),
        uptime_seconds: indexer.uptime.0,
        unlisted_directories: length(Queue::Directories)?,
        unreadable,
        last_error: if unreadable > 0 || indexer.is_scan_stalled { indexer.last_error } else { None },
        refreshed: indexer.refreshed,
    })
}

fn changelog_statuses(indexer: &IndexerState, cursors: &Cursors) -> Vec<ChangelogStatus> {
    let statuses = cursors.0.iter().map(|(mdt, cursor)| {
        let scanned_gaps = indexer.completed_scan.as_ref().and_then(|scan| scan.gaps.get(mdt));
        ChangelogStatus {
            mdt: *mdt,
            user: cursor.user.clone(),
            user_lost: cursor.user_lost,
            last_record: cursor.position.map(|position| position.index),
            lag_seconds: indexer.uptime.since(cursor.read_to_end_at).as_secs(),
            gap: cursor.last_gap.clone().filter(|gap| scanned_gaps.is_none_or(|gaps| *gaps < gap.number)),
        }
    });
    statuses.collect()
}

fn rule_statuses(policy: &Policy, controls: &Controls, index: &dyn Index) -> Result<Vec<RuleStatus>> {
    let statuses = policy.rules.iter().map(|rule| {
        let stored = documents::load(index, &RuleState::key(&rule.name))?;
        Ok(RuleStatus {
            name: rule.name.clone(),
            action: rule.action.name().to_owned(),
            description: rule.description(),
            destructive: rule.action.is_destructive(),
            mode: controls.mode(policy, rule),
            // Report the definition from the policy. Just after a reload, the stored state still has the old
            // definition.
            state: RuleState { definition: policy.definition(rule), ..stored },
        })
    });
    statuses.collect()
}
