//! Renders the status of a daemon, and the load tables of `ctool hsm top`.

use std::time::Duration;

use coordinatool_cli_common::table::{Table, folded, page};
use coordinatool_cli_common::text::{ago, one_line, span};
use coordinatool_hsm_api::display::daemon_role;
use coordinatool_hsm_api::{
    Alert, ApiAlert, Counters, Counts, Failover, Load, Lock, OwnerLoad, STATES, Severity, Status, Top,
};
use nix::unistd::{Gid, Group, Uid, User};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::tables;
use crate::outcome::{CommandError, parse_response};

/// The status that is shown instead of the active daemon's, if only a standby can be queried.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StandbyStatus {
    pub failover: Failover,
    pub alerts: Vec<ApiAlert>,
    /// Why the active daemon's status is missing.
    pub queue_unavailable: String,
}

impl StandbyStatus {
    /// Returns whether the result of a status query has this type.
    pub(crate) fn matches(status: &Value) -> bool {
        status.get("queue_unavailable").is_some()
    }
}

/// Renders the result of a status query.
pub(crate) fn render_status(status: &Value, columns: usize) -> Result<String, CommandError> {
    if !StandbyStatus::matches(status) {
        return Ok(overview(&parse_response(status)?, columns));
    }

    let StandbyStatus { failover, alerts, queue_unavailable } = parse_response(status)?;
    let mut out = format!("{}: {}\n", one_line(&failover.name), daemon_role(failover.role));
    if alerts.is_empty() {
        out.push_str("no failover alerts\n");
    }
    let alerts: Vec<Alert> = alerts.iter().map(|alert| Alert::from(&alert.common)).collect();
    put_alerts(&alerts, columns, &mut out);
    put_daemons(&failover, columns, &mut out);
    out.push('\n');
    let note = format!("requests, movers and other alerts are not shown: {}", one_line(&queue_unavailable));
    out.push_str(&page(&note, columns));
    Ok(out)
}

/// Appends a table of the active daemon and the standbys.
fn put_daemons(failover: &Failover, columns: usize, out: &mut String) {
    let mut table = Table::new(&["DAEMON", "ROLE", "HEALTH", "VERSION", "NOTE"]);
    for daemon in &failover.daemons {
        table.row(vec![
            one_line(&daemon.name),
            daemon_role(daemon.role).to_owned(),
            if daemon.healthy { "healthy" } else { "unhealthy" }.to_owned(),
            one_line(&daemon.version),
            coordinatool_hsm_api::display::daemon_note(failover, daemon),
        ]);
    }
    if !table.is_empty() {
        out.push('\n');
        table.print(columns, out);
    }
}

fn counts(of: Counts) -> String {
    format!("{} restore, {} remove, {} archive", of.restore, of.remove, of.archive)
}

/// Appends the alerts, each with the command that fixes it.
fn put_alerts(alerts: &[Alert], columns: usize, out: &mut String) {
    for alert in alerts {
        let severity = match alert.severity {
            Severity::Critical => "CRITICAL",
            Severity::Warning => "WARNING",
        };
        out.push_str(&folded(&format!("{severity:<8}  {}", one_line(&alert.text)), 10, columns));
        out.push('\n');
        if let Some(command) = &alert.command {
            out.push_str(&format!("          -> {}\n", one_line(command)));
        }
    }
}

/// Renders the status: alerts first, then request counts and movers.
pub fn overview(status: &Status, columns: usize) -> String {
    let mut out = headline(status);
    put_alerts(&status.alerts, columns, &mut out);
    if status.alerts.is_empty() {
        out.push_str("no alerts\n");
    }
    if let Some(group) = &status.failover {
        put_daemons(group, columns, &mut out);
    }

    put_request_counts(status, &mut out);
    put_counters(&status.counters, columns, &mut out);
    put_notes(status, columns, &mut out);

    // Show the table of MDTs only if requests are waiting on an MDT. Otherwise it only repeats the totals
    // above. `ctool hsm top` always shows it.
    if has_requests_waiting_on_mdt(&status.top) {
        put_mdt_table(&status.top, columns, &mut out);
    }

    // The daemon also lists clients that are connected only to query its status.
    let movers: Vec<_> = status.movers.iter().filter(|mover| mover.is_mover).cloned().collect();
    if !movers.is_empty() {
        out.push('\n');
        out.push_str(&tables::movers(&movers, status.now, columns));
    }
    out
}

/// Returns whether an MDT has requests that it has not sent to the daemon yet.
fn has_requests_waiting_on_mdt(top: &Top) -> bool {
    top.mdts.iter().any(|load| load.at_mdt > 0)
}

fn headline(status: &Status) -> String {
    let lock = match status.lock {
        Lock::Unlocked => "",
        Lock::Locked if status.holds.as_ref().is_some_and(|holds| !holds.is_empty()) => ", HELD",
        Lock::Locked => ", LOCKED",
        Lock::Quit => ", LOCKED (exits when no request is running)",
    };
    let uptime = ago(status.now, status.started);
    format!("{}: coordinatool {}, up {uptime}{lock}\n", status.fsname, status.version)
}

fn put_request_counts(status: &Status, out: &mut String) {
    out.push_str(&format!("\nqueued     {}\n", counts(status.queued)));
    out.push_str(&format!("running    {}\n", counts(status.running)));
    out.push_str(&format!("completed  {}\n", counts(status.done)));

    let special_states = [
        (status.counters.waiting_for_file, "waiting for another request on the same file"),
        (status.counters.pending_cancel, "cancels waiting for their mover"),
        (status.counters.unpersisted, "not yet saved to disk or redis"),
        (status.dead_letters, "failed and can be retried"),
        (status.store.not_for_c, "stored in a form that the C version cannot read"),
    ];
    for text in nonzero(&special_states) {
        out.push_str(&format!("           {text}\n"));
    }
}

/// Appends one line for the counters since the daemon started, and one for the counters that describe the
/// current state.
fn put_counters(counters: &Counters, columns: usize, out: &mut String) {
    let totals = nonzero(&[
        (counters.keepalives, "keepalives"),
        (counters.found_cancelled, "cancellations detected by keepalives"),
        (counters.forgotten_at_mdt, "lost by an MDT"),
        (counters.requested_again, "of these resubmitted"),
        (counters.given_up, "of these abandoned"),
        (counters.adopted, "adopted"),
        (counters.retried, "failed requests retried"),
    ]);
    let current = nonzero(&[
        (counters.asking, "being checked with the MDT before dispatch"),
        (counters.shares, "shares"),
        (counters.tapes, "tapes"),
    ]);

    for (title, texts) in [("totals", totals), ("current", current)] {
        if !texts.is_empty() {
            out.push_str(&folded(&format!("{title:<10} {}", texts.join(", ")), 11, columns));
            out.push('\n');
        }
    }
}

/// Returns each count that is not zero, followed by its label.
fn nonzero(counts: &[(u64, &str)]) -> Vec<String> {
    counts.iter().filter(|(count, _)| *count > 0).map(|(count, label)| format!("{count} {label}")).collect()
}

fn put_notes(status: &Status, columns: usize, out: &mut String) {
    for cancel in &status.orders {
        let percent = cancel.progress / 10;
        let line = format!(
            "a cancel command is in progress: {percent} % done, {} requests selected so far",
            cancel.selected
        );
        out.push_str(&page(&line, columns));
    }
    if status.store.kind.is_empty() {
        out.push_str(&page("no store is configured: a restart loses all queued requests", columns));
    }
}

fn cells(load: &Load) -> Vec<String> {
    let oldest = load.oldest_ms.map(|oldest| span(Duration::from_millis(oldest)));
    vec![
        load.waiting.to_string(),
        load.running.to_string(),
        oldest.unwrap_or_default(),
        load.done.to_string(),
        load.failed.to_string(),
        format!("{:.1}", load.rate),
    ]
}

/// The indentation of the continuation lines of an obstacle, which is a text that explains why requests wait
/// on an MDT.
const OBSTACLE_INDENT: usize = 2;

const COLUMNS: [&str; 6] = ["WAITING", "RUNNING", "OLDEST", "DONE", "FAILED", "PER S"];

/// Appends a table with one row per load: its name, its counters and a note.
fn put_load_table<'a>(
    first: &str,
    rows: impl Iterator<Item = (String, &'a Load, String)>,
    columns: usize,
    out: &mut String,
) {
    let header: Vec<&str> = std::iter::once(first).chain(COLUMNS).chain(["NOTE"]).collect();
    let mut table = Table::new(&header);
    for (name, load, note) in rows {
        table.row(std::iter::once(name).chain(cells(load)).chain([note]).collect());
    }
    if !table.is_empty() {
        if !out.is_empty() {
            out.push('\n');
        }
        table.print(columns, out);
    }
}

/// Appends a table of request counts by MDT, action and state.
fn put_mdt_table(top: &Top, columns: usize, out: &mut String) {
    let states: Vec<String> = STATES.iter().map(|state| state.to_uppercase()).collect();
    let first = ["MDT", "ACTION", "ON MDT"];
    let header: Vec<&str> = first.into_iter().chain(states.iter().map(String::as_str)).collect();
    let mut table = Table::new(&header);
    let some = |count: u64| if count > 0 { count.to_string() } else { String::new() };
    for load in &top.mdts {
        let mdt = load.mdt.map_or_else(|| "unknown".to_owned(), |mdt| format!("MDT{mdt:04x}"));
        let states = STATES.iter().map(|state| some(load.states.get(*state).copied().unwrap_or(0)));
        table.row([mdt, one_line(&load.action), some(load.at_mdt)].into_iter().chain(states).collect());
    }
    if !table.is_empty() {
        out.push('\n');
        table.print(columns, out);
    }
}

fn put_batch_table(top: &Top, columns: usize, out: &mut String) {
    let mut table = Table::new(&["BATCH", "ARCHIVE", "WAITING", "RUNNING", "OLDEST", "SLOTS"]);
    for tag in &top.tags {
        table.row(vec![
            tables::data(&tag.tag),
            tag.archive_id.to_string(),
            tag.waiting.to_string(),
            tag.running.to_string(),
            tag.oldest_ms.map(|oldest| span(Duration::from_millis(oldest))).unwrap_or_default(),
            one_line(&tag.movers.join(",")),
        ]);
    }
    if !table.is_empty() {
        out.push('\n');
        table.print(columns, out);
    }
    if top.more_tags > 0 {
        out.push_str(&format!("and {} more\n", top.more_tags));
    }
}

/// Formats an owner, resolving user and group ids to names on this host.
fn owner(of: &OwnerLoad) -> String {
    let number = of.name.parse::<u32>().ok();
    let name = match (&*of.kind, number) {
        ("unknown", _) => return "unknown".to_owned(),
        ("user", Some(uid)) => User::from_uid(Uid::from_raw(uid)).ok().flatten().map(|user| user.name),
        ("group", Some(gid)) => Group::from_gid(Gid::from_raw(gid)).ok().flatten().map(|group| group.name),
        _ => None,
    };
    format!("{} {}", of.kind, one_line(&name.unwrap_or_else(|| of.name.clone())))
}

/// Renders the tables of `ctool hsm top`: the load by action, mover, owner, batch and MDT. Empty tables are
/// left out.
pub(crate) fn loads(top: &Top, columns: usize) -> String {
    let mut out = String::new();

    // A class is one action for one archive id.
    let classes = top.classes.iter().map(|class| {
        let name = format!("{} {}", class.action, class.archive_id);
        let note = class.paused.map(|errno| format!("paused: {}", tables::errno(errno)));
        (name, &class.load, note.unwrap_or_default())
    });
    put_load_table("ACTION, ARCHIVE", classes, columns, &mut out);

    let movers = top.movers.iter().map(|one| (one_line(&one.name), &one.load, String::new()));
    put_load_table("MOVER", movers, columns, &mut out);

    put_load_table(
        "OWNER",
        top.owners.iter().map(|one| (owner(one), &one.load, String::new())),
        columns,
        &mut out,
    );
    if top.more_owners > 0 {
        out.push_str(&format!("and {} more\n", top.more_owners));
    }

    put_batch_table(top, columns, &mut out);

    put_mdt_table(top, columns, &mut out);
    // The obstacles are the daemon's explanations of why requests wait on an MDT.
    if has_requests_waiting_on_mdt(top) {
        for obstacle in &top.obstacles {
            out.push_str(&folded(&one_line(obstacle), OBSTACLE_INDENT, columns));
            out.push('\n');
        }
    }

    if out.is_empty() {
        out.push_str("no requests are queued, running or completed\n");
    }
    out
}

#[cfg(test)]
mod tests {
    use coordinatool_hsm_api::{ClassLoad, MdtLoad};

    use super::*;

    #[test]
    fn alerts_come_first() {
        let alert = Alert {
            severity: Severity::Critical,
            kind: "no_mover".into(),
            about: "ARCHIVE 1".into(),
            text: "3 requests wait".into(),
            command: Some("ctool mover list".into()),
        };
        let status =
            Status { fsname: "fs".into(), version: "1".into(), alerts: vec![alert], ..Status::default() };
        let text = overview(&status, usize::MAX);
        let lines: Vec<&str> = text.lines().take(3).collect();
        let want =
            ["fs: coordinatool 1, up 0 s", "CRITICAL  3 requests wait", "          -> ctool mover list"];
        assert_eq!(lines, want);
    }

    #[test]
    fn only_nonzero_counters_are_shown() {
        let counters = Counters { keepalives: 7, requested_again: 1, shares: 2, ..Default::default() };
        let text = overview(&Status { counters, ..Status::default() }, usize::MAX);
        let counts: Vec<&str> =
            text.lines().filter(|line| line.starts_with("totals") || line.starts_with("current")).collect();
        assert_eq!(counts, ["totals     7 keepalives, 1 of these resubmitted", "current    2 shares"]);
        assert!(!overview(&Status::default(), usize::MAX).contains("keepalives"));
    }

    #[test]
    fn owner_ids_are_resolved_to_names() {
        let of = |kind: &str, name: &str| {
            owner(&OwnerLoad { kind: kind.into(), name: name.into(), ..OwnerLoad::default() })
        };
        assert_eq!((of("user", "0"), of("group", "0")), ("user root".into(), "group root".into()));
        assert_eq!(
            (of("user", "3999999999"), of("project", "0")),
            ("user 3999999999".into(), "project 0".into())
        );
        assert_eq!(
            (of("unknown", "unknown"), of("job", "a\u{1b}[2J")),
            ("unknown".into(), "job a [2J".into())
        );
    }

    #[test]
    fn requests_are_shown_by_mdt_action_and_state() {
        let of = |mdt, action: &str, states: &[(&str, u64)], at_mdt| MdtLoad {
            mdt,
            action: action.into(),
            states: states.iter().map(|&(state, count)| (state.into(), count)).collect(),
            at_mdt,
        };
        let mdts = vec![
            of(Some(0), "ARCHIVE", &[("queued", 5), ("running", 2)], 7),
            of(Some(26), "RESTORE", &[("held", 1)], 0),
            of(None, "REMOVE", &[("running", 1)], 0),
        ];
        let top = Top { mdts, obstacles: vec!["fs-MDT0000 is disabled".into()], ..Top::default() };
        assert_eq!(
            loads(&top, usize::MAX),
            "\nMDT      ACTION   ON MDT  QUEUED  HELD  RUNNING\n\
             MDT0000  ARCHIVE  7       5             2\n\
             MDT001a  RESTORE                  1\n\
             unknown  REMOVE                         1\n\
             fs-MDT0000 is disabled\n"
        );
    }

    #[test]
    fn top_omits_empty_tables() {
        assert_eq!(loads(&Top::default(), usize::MAX), "no requests are queued, running or completed\n");
        let load = Load { waiting: 2, oldest_ms: Some(61_000), rate: 0.25, ..Load::default() };
        let class = ClassLoad { action: "ARCHIVE".into(), archive_id: 1, load, ..ClassLoad::default() };
        let text = loads(&Top { classes: vec![class], ..Top::default() }, usize::MAX);
        assert_eq!(
            text,
            "ACTION, ARCHIVE  WAITING  RUNNING  OLDEST     DONE  FAILED  PER S\n\
             ARCHIVE 1        2        0        1 min 1 s  0     0       0.2\n"
        );
    }
}
