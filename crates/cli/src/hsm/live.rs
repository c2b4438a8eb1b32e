//! `ctool hsm status` and `ctool hsm top`.

use std::io::{self, IsTerminal};
use std::time::Duration;

use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::console::print;
use coordinatool_cli_common::table::{Table, columns, folded, page, screen};
use coordinatool_cli_common::text::{one_line, span};
use coordinatool_hsm_core::ops::{Alert, Counts, Load, Lock, OwnerLoad, Severity, Status, Top};
use nix::unistd::{Gid, Group, Uid, User};
use serde_json::Value;

use super::failover::{self, STATUS_TAKEOVER_TIMEOUT};
use super::options::{StatusOptions, TopOptions};
use super::{Outcome, Run, Stop, print_json};
use crate::hsm::render;

/// The refresh interval of `--watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

/// Prints the status once, or repeatedly with `--watch`.
pub async fn status(api: &Api, options: StatusOptions) -> Run {
    let terminal = io::stdout().is_terminal();
    loop {
        let status = failover::query_status(api, STATUS_TAKEOVER_TIMEOUT).await.map_err(Stop::from);
        if options.plain.json {
            print_json(&status?)?;
        } else {
            let shown = status.and_then(|status| failover::render_status(&status, columns()));
            let text = match shown {
                // Keep watching while the daemon restarts.
                Err(Stop::Failed(error) | Stop::Usage(error)) if options.watch => format!("{error}\n"),
                other => other?,
            };
            print(&if options.watch { screen(&text, terminal) } else { text });
        }
        if !options.watch {
            return Ok(Outcome::Done);
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

/// Prints the load tables. On a terminal, refreshes them until interrupted.
pub async fn top(api: &Api, options: &TopOptions) -> Run {
    let path = format!("/api/v1/hsm/top?tags={}", options.tags);
    if options.plain.json {
        let all: Value = api.get(&path).await?;
        print_json(&all)?;
        return Ok(Outcome::Done);
    }
    if options.once || !io::stdout().is_terminal() {
        let top: Top = api.get(&path).await?;
        print(&loads(&top, columns()));
        return Ok(Outcome::Done);
    }
    loop {
        let shown = api.get::<Top>(&path).await.map(|top| loads(&top, columns())).map_err(Stop::from);
        let text = match shown {
            Err(Stop::Failed(error) | Stop::Usage(error)) => format!("{error}\n"),
            Ok(text) => text,
        };
        print(&screen(&text, true));
        tokio::time::sleep(options.interval.max(Duration::from_millis(100))).await;
    }
}

fn counts(of: Counts) -> String {
    format!("{} restore, {} remove, {} archive", of.restore, of.remove, of.archive)
}

/// Appends the alerts, each with the command that fixes it.
pub(super) fn alerts(alerts: &[Alert], columns: usize, out: &mut String) {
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
    let mut out = String::new();
    let lock = match status.lock {
        Lock::Unlocked => "",
        Lock::Locked if status.holds.as_ref().is_some_and(|holds| !holds.is_empty()) => ", HELD",
        Lock::Locked => ", LOCKED",
        Lock::Quit => ", LOCKED (exits when no request is running)",
    };
    let up = span(Duration::from_nanos(status.now.saturating_sub(status.started).max(0).unsigned_abs()));
    out.push_str(&format!("{}: coordinatool {}, up {up}{lock}\n", status.fsname, status.version));
    alerts(&status.alerts, columns, &mut out);
    if status.alerts.is_empty() {
        out.push_str("no alerts\n");
    }
    if let Some(group) = &status.failover {
        failover::daemons(group, columns, &mut out);
    }
    out.push_str(&format!("\nqueued     {}\n", counts(status.queued)));
    out.push_str(&format!("running    {}\n", counts(status.running)));
    out.push_str(&format!("completed  {}\n", counts(status.done)));
    let more = [
        (status.counters.waiting_for_file, "waiting for another request on the same file"),
        (status.counters.pending_cancel, "cancels waiting for their mover"),
        (status.counters.unpersisted, "not yet saved to disk or redis"),
        (status.dead_letters, "failed and can be retried"),
        (status.store.not_for_c, "stored in a form that the C version cannot read"),
    ];
    for (count, what) in more.iter().filter(|(count, _)| *count > 0) {
        out.push_str(&format!("           {count} {what}\n"));
    }
    let since = [
        (status.counters.keepalives, "keepalives"),
        (status.counters.found_cancelled, "cancellations detected by keepalives"),
        (status.counters.forgotten_at_mdt, "lost by an MDT"),
        (status.counters.requested_again, "of these resubmitted"),
        (status.counters.given_up, "of these abandoned"),
        (status.counters.adopted, "adopted"),
        (status.counters.retried, "failed requests retried"),
    ];
    let now = [
        (status.counters.asking, "being checked with the MDT before dispatch"),
        (status.counters.shares, "shares"),
        (status.counters.tapes, "tapes"),
    ];
    for (title, counts) in [("totals", &since[..]), ("current", &now[..])] {
        let some: Vec<String> = counts
            .iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, what)| format!("{count} {what}"))
            .collect();
        if !some.is_empty() {
            out.push_str(&folded(&format!("{title:<10} {}", some.join(", ")), 11, columns));
            out.push('\n');
        }
    }
    for order in &status.orders {
        let share = order.progress / 10;
        let line = format!(
            "a cancel command is in progress: {share} % done, {} requests selected so far",
            order.selected
        );
        out.push_str(&page(&line, columns));
    }
    if status.store.kind.is_empty() {
        out.push_str(&page("no store is configured: a restart loses all queued requests", columns));
    }
    // The table adds to the totals above only if requests are waiting on an MDT. `top` always shows it.
    if status.top.mdts.iter().any(|load| load.at_mdt > 0) {
        mdts(&status.top, columns, &mut out);
    }
    let movers: Vec<_> = status.movers.iter().filter(|mover| mover.is_mover).cloned().collect();
    if !movers.is_empty() {
        out.push('\n');
        out.push_str(&render::movers(&movers, status.now, columns));
    }
    out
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

const COLUMNS: [&str; 6] = ["WAITING", "RUNNING", "OLDEST", "DONE", "FAILED", "PER S"];

/// Appends a table with one row per load: its name, its counters and a note.
fn table<'a>(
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
fn mdts(top: &Top, columns: usize, out: &mut String) {
    let states: Vec<String> =
        coordinatool_hsm_core::ops::STATES.iter().map(|state| state.to_uppercase()).collect();
    let first = ["MDT", "ACTION", "ON MDT"];
    let header: Vec<&str> = first.into_iter().chain(states.iter().map(String::as_str)).collect();
    let mut table = Table::new(&header);
    let some = |count: u64| if count > 0 { count.to_string() } else { String::new() };
    for load in &top.mdts {
        let mdt = load.mdt.map_or_else(|| "unknown".to_owned(), |mdt| format!("MDT{mdt:04x}"));
        let states = coordinatool_hsm_core::ops::STATES
            .iter()
            .map(|state| some(load.states.get(*state).copied().unwrap_or(0)));
        table.row([mdt, one_line(&load.action), some(load.at_mdt)].into_iter().chain(states).collect());
    }
    if !table.is_empty() {
        out.push('\n');
        table.print(columns, out);
    }
}

fn tags(top: &Top, columns: usize, out: &mut String) {
    let mut table = Table::new(&["BATCH", "ARCHIVE", "WAITING", "RUNNING", "OLDEST", "SLOTS"]);
    for tag in &top.tags {
        table.row(vec![
            render::data(&tag.tag),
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

/// Renders all tables of `top`.
fn loads(top: &Top, columns: usize) -> String {
    let mut out = String::new();
    let classes = top.classes.iter().map(|class| {
        let name = format!("{} {}", class.action, class.archive_id);
        let note = class.paused.map(|errno| format!("paused: {}", render::errno(errno)));
        (name, &class.load, note.unwrap_or_default())
    });
    table("ACTION, ARCHIVE", classes, columns, &mut out);
    let movers = top.movers.iter().map(|one| (one_line(&one.name), &one.load, String::new()));
    table("MOVER", movers, columns, &mut out);
    table("OWNER", top.owners.iter().map(|one| (owner(one), &one.load, String::new())), columns, &mut out);
    if top.more_owners > 0 {
        out.push_str(&format!("and {} more\n", top.more_owners));
    }
    tags(top, columns, &mut out);
    mdts(top, columns, &mut out);
    if top.mdts.iter().any(|load| load.at_mdt > 0) {
        for obstacle in &top.obstacles {
            out.push_str(&folded(&one_line(obstacle), 2, columns));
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
    use coordinatool_hsm_core::ops::{ClassLoad, MdtLoad};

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
        let counters = coordinatool_hsm_core::ops::Counters {
            keepalives: 7,
            requested_again: 1,
            shares: 2,
            ..Default::default()
        };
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
