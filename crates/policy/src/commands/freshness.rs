//! Determines how well the index reflects the file system.

use std::time::{Duration, Instant};

use coordinatool_cli_common::progress::Bar;
use coordinatool_cli_common::text::span;
use coordinatool_policy_api::status::IndexStatus;
use coordinatool_policy_core::config::ChangelogUser;
use coordinatool_policy_core::documents::{Cursors, IndexerState};
use coordinatool_policy_core::status::index_status;

use super::Result;
use super::output::warn;
use super::site::Site;
use crate::setup;

/// A running engine is normally less than 5 s behind.
const MAX_DELAY: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Warns if the index is stale or incomplete, and returns whether it is complete. A stale index still counts
/// as complete, unless it is more than an hour behind the changelogs.
pub(super) fn warn_and_check_complete(site: &Site) -> Result<bool> {
    let indexer = site.indexer()?;
    let Some(scan) = &indexer.completed_scan else {
        warn("the index is incomplete, because the first scan has not finished");
        return Ok(false);
    };

    // Without changelogs, the index is only as recent as its last scan.
    let scan_age = site.now.since(scan.started);
    if site.config.changelog_user == ChangelogUser::None && scan_age > MAX_DELAY {
        warn(&format!("the index is from a scan that started {} ago", span(scan_age)));
    } else if let Some(problem) = describe_staleness(site, &indexer) {
        warn(&problem);
    }

    // A gap in a changelog makes the index incomplete until the next scan has finished.
    let mdts: Vec<_> = setup::changelog_users(&site.config, &site.lustre)?.into_keys().collect();
    let cursors = Cursors::load(&site.index, &mdts)?;
    if !indexer.is_complete(&cursors) {
        warn("the index may be incomplete, because changelog records are missing; see `ctool policy status`");
    }

    let IndexStatus { complete, unreadable, last_error, .. } = index_status(indexer, &cursors, &site.index)?;
    if unreadable > 0 && site.requester.is_some() {
        // An ordinary user does not get the last error, because it can name any user's file.
        warn("the index is incomplete, because some of its entries could not be read");
    } else if unreadable > 0 {
        let cause = last_error.unwrap_or_default();
        warn(&format!(
            "the index is incomplete, because {unreadable} of its entries could not be read: {cause}"
        ));
    }
    Ok(complete)
}

fn describe_staleness(site: &Site, indexer: &IndexerState) -> Option<String> {
    let idle = site.now.since(indexer.updated);
    let lag = indexer.uptime.since(indexer.changes_applied_until);
    if idle > MAX_DELAY {
        Some(format!(
            "the index was last updated {} ago; check that coordinatool-policy is running",
            span(idle)
        ))
    } else if lag > MAX_DELAY {
        Some(format!("the index is {} behind the changelogs", span(lag)))
    } else {
        None
    }
}

/// Waits until the index has all deletions from before this call, with their final paths.
///
/// Returns at once if the engine reads no changelogs. Fails if the engine is stopped or behind, or if the
/// wait exceeds `MAX_DELAY`.
pub(super) fn wait_for_recent_deletions(site: &Site) -> Result<()> {
    if site.config.changelog_user == ChangelogUser::None {
        return Ok(());
    }

    let started = Instant::now();
    let mut indexer = site.indexer()?;
    // The index measures time as the engine's uptime. All deletions up to `paths_final_until` have their
    // final paths. Wait until that value is later than `uptime_at_call`. Each changelog reader has then
    // started a pass after this call, and so has read all earlier deletions.
    let uptime_at_call = indexer.uptime;
    let _bar =
        Bar::start().inspect(|bar| bar.set_message("waiting for the engine to record recent deletions"));

    while indexer.paths_final_until <= uptime_at_call {
        let mut problem = describe_staleness(site, &indexer);
        if problem.is_none() && started.elapsed() > MAX_DELAY {
            problem = Some("the engine is busy or stopped".to_owned());
        }
        if let Some(problem) = problem {
            return Err(format!(
                "the index may lack the latest deletions: {problem}. Try again later, or continue with \
                 --no-wait"
            )
            .into());
        }

        std::thread::sleep(POLL_INTERVAL);
        indexer = site.indexer()?;
    }
    Ok(())
}
