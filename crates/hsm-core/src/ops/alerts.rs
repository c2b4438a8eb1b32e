//! Alerts: conditions that block or endanger requests and need an operator's attention.

use coordinatool_base::time::Wall;
use serde::{Deserialize, Serialize};

use super::flow::{ClassLoad, Mover, Stranded, Top};
use super::status::{Lock, Store};
use crate::paused::PausedArchive;
use crate::reason::Reason;
use crate::{Counters, UnresponsiveMover};

/// The severity of an alert.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Requests are blocked or at risk of being lost.
    #[default]
    Critical,
    /// The coordinator is degraded or needs attention.
    Warning,
}

/// A condition that needs an operator's attention.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Alert {
    /// The severity.
    pub severity: Severity,
    /// A stable identifier, such as `locked`, `no_mover` or `store_full`.
    pub kind: String,
    /// The affected object, such as a mover or an action and archive id; empty for the whole daemon. `kind`
    /// and `about` identify an alert while it lasts, whereas `text` may change.
    pub about: String,
    /// The description for operators.
    pub text: String,
    /// A command that shows details or fixes the problem.
    pub command: Option<String>,
}

/// The input from which alerts are derived.
#[derive(Debug, Clone, Copy)]
pub struct Facts<'a> {
    /// Whether dispatch is locked.
    pub lock: Lock,
    /// The store is full.
    pub store_full: bool,
    /// The store's backlog is so large that the daemon has stopped reading from peers.
    pub store_behind: bool,
    /// The current counters.
    pub counters: &'a Counters,
    /// All movers.
    pub movers: &'a [Mover],
    /// The current load.
    pub top: &'a Top,
    /// The number of failed requests that are not retried automatically.
    pub given_up: u64,
    /// Requests with no eligible mover.
    pub stranded: &'a [Stranded],
    /// Archives to which movers cannot write.
    pub paused: &'a [PausedArchive],
    /// The current time, for computing durations.
    pub now: Wall,
    /// The number of released files that have no copy in the archive, and the names of the first few.
    pub missing: (u64, &'a [String]),
    /// The number of requests that the MDTs had not delivered at the last reconciliation.
    pub waiting_at_mdts: u64,
    /// Copytools that were refused because their id is in use, as (id, address).
    pub refused: &'a [(String, String)],
    /// MDT settings that may prevent the delivery of requests, each with its severity.
    pub obstacles: &'a [(Severity, String)],
}

fn plural(count: u64, one: &str) -> String {
    if count == 1 { format!("1 {one}") } else { format!("{count} {one}s") }
}

/// Returns whether a mover may take requests for this archive. Archive id 0 means that the MDT specified
/// none, which happens for removes.
fn serves(mover: &Mover, archive_id: u32) -> bool {
    mover.archive_ids.is_empty() || archive_id == 0 || mover.archive_ids.contains(&archive_id)
}

/// Returns all current alerts, the most severe first.
pub fn alerts(facts: &Facts<'_>) -> Vec<Alert> {
    let mut alerts = Vec::new();
    let mut add = |severity, kind: &str, about: &str, text: String, command: Option<String>| {
        alerts.push(Alert { severity, kind: kind.to_owned(), about: about.to_owned(), text, command });
    };
    let ctool = |rest: &str| Some(format!("ctool {rest}"));
    let waiting: u64 = facts.top.classes.iter().map(|class| class.load.waiting).sum();
    if let (count @ 1.., files) = facts.missing {
        let more = count.saturating_sub(files.len() as u64);
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        let text = format!(
            "DATA LOST: the archive has no copy of {}: {}{more} (a damaged copy counts as missing)",
            plural(count, "released file"),
            files.join(", ")
        );
        add(Severity::Critical, "copy_missing", "", text, ctool("request failed"));
    }
    match facts.lock {
        Lock::Unlocked => {}
        Lock::Locked => {
            let text = format!(
                "the coordinator is locked and dispatches no requests ({} waiting)",
                plural(waiting, "request")
            );
            add(Severity::Warning, "locked", "", text, ctool("hsm unlock"));
        }
        Lock::Quit => {
            let text =
                "the coordinator is locked and will exit when the running requests have completed".to_owned();
            add(Severity::Warning, "locked", "", text, ctool("hsm unlock"));
        }
    }
    if facts.store_full {
        let lost = plural(facts.counters.unpersisted, "request");
        let text = format!(
            "the store is full: {lost} would be lost in a crash, and clients cannot queue new requests"
        );
        add(Severity::Critical, "store_full", "", text, None);
    }
    if facts.store_behind {
        let text = "the store is too slow: messages from movers are not read until it catches up".to_owned();
        add(Severity::Critical, "store_behind", "", text, None);
    }
    for class in facts.top.classes.iter().filter(|class| class.load.waiting > 0) {
        let at_work = |mover: &&Mover| mover.connected && mover.is_mover && serves(mover, class.archive_id);
        let able: Vec<&Mover> = facts.movers.iter().filter(at_work).collect();
        let requests = plural(class.load.waiting, &format!("{} request", class.action));
        let requests = format!("{requests} for archive {}", class.archive_id);
        let about = format!("{} {}", class.action, class.archive_id);
        if able.is_empty() {
            let text = format!("{requests} waiting: no connected mover serves this archive");
            add(Severity::Critical, "no_mover", &about, text, ctool("mover list"));
        } else if able.iter().all(|mover| mover.drained || mover.quarantined.is_some()) {
            let text = format!(
                "{requests} waiting: every mover that serves this archive is drained or in quarantine"
            );
            add(Severity::Critical, "no_mover", &about, text, ctool("mover list"));
        }
    }
    for stranded in facts.stranded.iter().filter(|stranded| !stranded.movers.is_empty()) {
        let about = format!("{} {} {}", stranded.action, stranded.archive_id, stranded.movers.join(","));
        let text = format!(
            "{} for archive {} waiting: no eligible mover is connected (only {} may run {})",
            plural(stranded.requests, &format!("{} request", stranded.action)),
            stranded.archive_id,
            stranded.movers.join(", "),
            if stranded.requests == 1 { "it" } else { "them" }
        );
        add(Severity::Critical, "stranded", &about, text, ctool("mover list"));
    }
    for paused in facts.paused {
        let here = |class: &&ClassLoad| class.action == "ARCHIVE" && class.archive_id == paused.archive_id;
        let waiting = facts.top.classes.iter().find(here).map_or(0, |class| class.load.waiting);
        let text = Reason::ArchivePaused(paused.clone()).text(facts.now);
        let text = match paused.whole {
            true => {
                format!("{text}. Restores are not affected; {} waiting", plural(waiting, "ARCHIVE request"))
            }
            false => format!("{text}. Other movers continue to archive"),
        };
        let severity = if paused.whole { Severity::Critical } else { Severity::Warning };
        let id = paused.archive_id.to_string();
        add(severity, "archive_paused", &id, text, ctool(&format!("hsm resume {id}")));
    }
    for (severity, obstacle) in facts.obstacles {
        // A low limit at the MDT may be deliberate, so warn only if requests are waiting there.
        if *severity == Severity::Critical || facts.waiting_at_mdts > 0 {
            add(*severity, "mdt_settings", obstacle, obstacle.clone(), None);
        }
    }
    if facts.waiting_at_mdts > 0 {
        let text = format!(
            "{} waiting at the MDTs and not yet delivered to the coordinator (as of the last \
                 reconciliation)",
            plural(facts.waiting_at_mdts, "request")
        );
        add(Severity::Warning, "waiting_at_mdts", "", text, None);
    }
    if facts.counters.doubtful > 0 {
        let text = format!(
            "{} held back: an MDT may have lost its requests in a restart, or is not responding",
            plural(facts.counters.doubtful, "request")
        );
        add(Severity::Warning, "doubtful", "", text, None);
    }
    for (id, peer) in facts.refused {
        let text = format!(
            "the copytool at {peer} was refused because another copytool already uses the id {id}; \
                 give each copytool on a host its own COORDINATOOL_CLIENT_ID"
        );
        add(Severity::Warning, "refused", id, text, None);
    }
    for mover in facts.movers {
        for destination in mover.report.iter().flat_map(|report| &report.unavailable) {
            let about = format!("{} {}", mover.id, destination.location);
            let text = format!("mover {}: {}", mover.id, destination.reason);
            add(Severity::Critical, "archive_unavailable", &about, text, None);
        }
        let held = mover.running.sum();
        if !mover.connected && held + mover.own_queue > 0 {
            let text = format!(
                "mover {} is disconnected with {} assigned and {} more queued for this mover only",
                mover.id,
                plural(held, "request"),
                mover.own_queue
            );
            add(Severity::Warning, "mover_away", &mover.id, text, ctool("mover list"));
        }
        if mover.quarantined.is_some() {
            let text = format!(
                "mover {} is in quarantine: {} of its last {} failed",
                mover.id,
                mover.recent_errors,
                plural(u64::from(mover.recent_errors) + u64::from(mover.recent_successes), "request")
            );
            add(
                Severity::Warning,
                "quarantined",
                &mover.id,
                text,
                ctool(&format!("mover unquarantine {}", mover.id)),
            );
        }
        if mover.drained {
            let text = format!("mover {} is drained and gets no new requests", mover.id);
            add(Severity::Warning, "drained", &mover.id, text, ctool(&format!("mover undrain {}", mover.id)));
        }
    }
    let unlisted = facts.counters.letters_unlisted;
    if facts.given_up + unlisted > 0 {
        let failed = plural(facts.given_up + unlisted, "request");
        let mut text = format!("{failed} failed and will not be retried automatically");
        if unlisted > 0 {
            text.push_str(&format!(
                "; {unlisted} of them did not fit into the list of failed requests (see the \
                 dead_letters setting)"
            ));
        }
        add(Severity::Warning, "failed", "", text, ctool("request failed"));
    }
    if facts.counters.ending > 0 {
        let text = format!(
            "{} waiting to be accepted by an MDT",
            plural(facts.counters.ending, "request completion")
        );
        add(Severity::Warning, "pending_ends", "", text, None);
    }
    alerts.sort_by_key(|alert| alert.severity);
    alerts
}

/// Returns the alert for released files whose copies were not found while some movers could not be tried.
/// `files` names the first few.
pub fn unconfirmed_copies_alert(count: u64, files: &[String]) -> Option<Alert> {
    (count > 0).then(|| Alert {
        severity: Severity::Warning,
        kind: "copy_not_found".to_owned(),
        about: String::new(),
        text: format!(
            "no copy found so far for {} (first: {}); the restores will be retried when the \
                 archive's other movers are available",
            plural(count, "released file"),
            files.join(", ")
        ),
        command: Some("ctool mover list".to_owned()),
    })
}

/// Returns the alert for a connected mover that has stopped renewing its lease.
pub fn unresponsive_mover_alert(mover: &UnresponsiveMover) -> Alert {
    let mut text = format!(
        "mover {} is connected but does not respond, so it gets no requests. Check its host, and restart the mover",
        mover.id
    );
    if mover.removes > 0 {
        text.push_str(&format!("; {} still assigned to it", plural(mover.removes.into(), "REMOVE request")));
    }
    Alert {
        severity: Severity::Critical,
        kind: "mover_unresponsive".to_owned(),
        about: mover.id.clone(),
        text,
        command: Some("ctool mover list".to_owned()),
    }
}

/// Returns the alerts about the store.
pub fn store_alerts(store: &Store) -> Vec<Alert> {
    let alert = |severity, kind: &str, text: String| Alert {
        severity,
        kind: kind.to_owned(),
        text,
        ..Alert::default()
    };
    let mut alerts = Vec::new();
    if let Some(trouble) = &store.trouble {
        let text = format!(
            "{trouble}; the missing changes are buffered on this node's disk ({} bytes)",
            store.spilled_bytes
        );
        alerts.push(alert(Severity::Critical, "store_trouble", text));
    }
    for warning in &store.warnings {
        let of = alert(Severity::Warning, "store_settings", format!("redis: {warning}"));
        alerts.push(Alert { about: warning.clone(), ..of });
    }
    if store.set_aside > 0 {
        let text = format!(
            "{} in the store could not be read at startup and had to be set aside",
            plural(store.set_aside, "record")
        );
        alerts.push(alert(Severity::Warning, "store_set_aside", text));
    }
    alerts
}

#[cfg(test)]
mod tests {
    use super::super::flow::Load;
    use super::*;

    fn kinds(change: impl FnOnce(&mut Vec<Mover>, &mut Top, &mut Counters)) -> Vec<String> {
        let mover = Mover {
            id: "m1".into(),
            connected: true,
            is_mover: true,
            archive_ids: vec![1],
            ..Mover::default()
        };
        let load = Load { waiting: 3, ..Load::default() };
        let class = ClassLoad { action: "ARCHIVE".into(), archive_id: 1, load, ..ClassLoad::default() };
        let mut top = Top { classes: vec![class], ..Top::default() };
        let mut movers = vec![mover];
        let mut counters = Counters::default();
        change(&mut movers, &mut top, &mut counters);
        let facts = Facts {
            lock: Lock::Unlocked,
            store_full: false,
            store_behind: false,
            counters: &counters,
            movers: &movers,
            top: &top,
            given_up: 0,
            stranded: &[],
            paused: &[],
            now: Wall(0),
            missing: (0, &[]),
            waiting_at_mdts: 0,
            refused: &[],
            obstacles: &[],
        };
        alerts(&facts).into_iter().map(|alert| alert.kind).collect()
    }

    #[test]
    fn conditions_that_block_requests_raise_alerts() {
        assert_eq!(kinds(|_, _, _| ()), [""; 0]);
        assert_eq!(kinds(|movers, _, _| movers[0].connected = false), ["no_mover"]);
        assert_eq!(kinds(|_, top, _| top.classes[0].archive_id = 2), ["no_mover"]);
        assert_eq!(kinds(|movers, _, _| movers[0].drained = true), ["no_mover", "drained"]);
        assert_eq!(kinds(|movers, _, _| movers[0].quarantined = Some(1)), ["no_mover", "quarantined"]);
        assert_eq!(kinds(|movers, _, _| movers.clear()), ["no_mover"]);
        assert_eq!(kinds(|_, top, _| top.classes[0].archive_id = 0), [""; 0]);
        assert_eq!(kinds(|_, _, counters| counters.ending = 2), ["pending_ends"]);
        let away = |movers: &mut Vec<Mover>, top: &mut Top, _: &mut Counters| {
            movers.push(Mover { id: "m2".into(), own_queue: 1, ..Mover::default() });
            top.classes.clear();
        };
        assert_eq!(kinds(away), ["mover_away"]);
    }
}
