//! HSM of a file system: what waits and runs and why, its movers, and what has failed.

use coordinatool_hsm_core::ops::{ClassLoad, DeadLetter, Load, Lock, Status};
use coordinatool_hsm_text::errno;
use maud::{Markup, html};

use super::parts::{ask, badge, choice, list, or_dash, out_of_date};
use super::{Page, View};
use crate::address::Address;
use crate::events::Part;
use crate::orders::Scope;
use crate::site::daemon::oldest;
use crate::time::{moment, seconds, span};
use crate::units::Unit;

/// One daemon on a page.
struct Hsm<'a> {
    view: &'a View<'a>,
    at: &'a str,
    status: &'a Status,
    /// The page of its single requests.
    requests: Address,
}

pub fn page(view: &View<'_>) -> Option<Page> {
    let alerts = view.alerts_about(|alert| alert.part == Part::Hsm);
    let chosen = view.site.hsm().find(|(_, status)| status.fsname == view.address.get("name"));
    let Some((at, status)) = chosen.or(view.site.hsm().next()) else {
        return Some(Page::new(
            "HSM",
            html! { (alerts) p.card { "No HSM daemon has answered. web.conf names each: " code { "hsm: HOST" } } },
        ));
    };
    let name = &status.fsname;
    let daemon = &view.site.daemons[at];
    let hsm = Hsm { view, at, status, requests: Address::of("/requests", name) };
    let content = html! {
        (alerts)
        div.row {
            (choice(view.address, "name", name, view.site.hsm().map(|(_, status)| (&*status.fsname, &*status.fsname))))
            (ask(&hsm.requests, html! {
                input name="fid" aria-label="FID" placeholder="FID, from lfs path2fid"; button { "Why does it wait?" }
            }))
            div.end { (view.orders(at, Scope::Daemon, name, &["lock"])) }
        }
        div { (out_of_date(&daemon.contact)) }
        dl.card.numbers {
            div { dt { "Waiting" } dd { (status.queued.sum()) } }
            div { dt { "Running" } dd { (status.running.sum()) } }
            div {
                dt { "Ending" }
                dd {
                    (Unit::PerSecond.show(status.top.classes.iter().fold(0.0, |sum, class| sum + class.load.rate as f32)))
                }
            }
            div { dt { "Oldest" } dd { (or_dash(oldest(status).map(span))) } }
            div { dt { "Failed" } dd { (status.dead_letters) } }
        }
        (hsm.queues()) (hsm.movers()) (hsm.failed(&daemon.failed))
        div.grid.wide { (hsm.mdts()) (hsm.users()) }
        (view.widgets(name, &["hsm_queue&chart=area", "hsm_ended", "hsm_oldest", "hsm_bytes"]))
    };
    Some(Page::new(format!("HSM of {name}"), content))
}

fn load(load: &Load) -> Markup {
    html! {
        td.number { (load.waiting) }
        td.number { (load.running) }
        td.number { (or_dash(load.oldest_ms.map(|age| span(age / 1000)))) }
        td.number { (Unit::PerSecond.show(load.rate as f32)) }
    }
}

impl Hsm<'_> {
    fn queues(&self) -> Markup {
        let table = self.view.table(
            "Queues",
            &["Action", "#Archive", "#Waiting", "#Running", "#Oldest", "#Ending", "Why they wait", ""],
        );
        table.of(&self.status.top.classes, |class| format!("{} {}", class.action, class.archive_id), |class| html! {
            th {
                a href=(self.requests.with("action", &class.action).with("archive_id", class.archive_id)) {
                    (class.action.to_lowercase())
                }
            }
            td.number { (class.archive_id) }
            (load(&class.load))
            td.text { (self.why(class)) }
            td.orders {
                @if class.paused.is_some() {
                    (self.view.orders(self.at, Scope::Archive, &class.archive_id.to_string(), &["resume"]))
                }
            }
        })
    }

    /// What holds a whole queue up. Each request has its own reasons, on its page.
    fn why(&self, class: &ClassLoad) -> Markup {
        let movers = self.status.movers.iter().filter(|mover| mover.is_mover && mover.connected);
        let mut able = movers
            .filter(|mover| mover.archive_ids.is_empty() || mover.archive_ids.contains(&class.archive_id))
            .peekable();
        let stranded = self
            .status
            .stranded
            .iter()
            .filter(|one| (&one.action, one.archive_id) == (&class.action, class.archive_id));
        match (class.paused, stranded.map(|one| one.requests).sum::<u64>()) {
            _ if class.load.waiting == 0 => html! { "–" },
            _ if self.status.lock != Lock::Unlocked => badge("warning", "the daemon is locked"),
            (Some(error), _) => html! { (badge("critical", "paused")) (errno(error)) },
            _ if able.peek().is_none() => badge("critical", "no mover serves this archive"),
            _ if able.all(|mover| mover.drained || mover.quarantined.is_some()) => {
                badge("warning", "its movers are drained or in quarantine")
            }
            (_, count @ 1..) => badge("critical", format!("no connected mover can take {count}")),
            _ => html! { "for their turn" },
        }
    }

    fn movers(&self) -> Markup {
        let table = self.view.table(
            "Movers",
            &["Mover", "State", "Archives", "#Running", "#Waiting for it", "#Limit", "#Ended", "#Failed", ""],
        );
        let mut movers: Vec<_> = self.status.movers.iter().filter(|mover| mover.is_mover).collect();
        movers.sort_by_key(|mover| (mover.quarantined.is_none(), mover.connected, &mover.id));
        table.of(
            movers,
            |mover| format!("{} {}", mover.id, mover.state()),
            |mover| {
                let (tone, order) = match mover.state() {
                    "quarantined" => ("critical", "release"),
                    _ if mover.drained => ("warning", "undrain"),
                    "away" | "probation" => ("warning", "drain"),
                    _ => ("well", "drain"),
                };
                html! {
                    th { a href=(self.requests.with("mover", &mover.id)) { (mover.id) } }
                    td { (badge(tone, mover.state())) }
                    td { @if mover.archive_ids.is_empty() { "all" } @else { (list(&mover.archive_ids)) } }
                    td.number { (mover.running.sum()) }
                    td.number { (mover.own_queue) }
                    td.number { (or_dash(mover.limit)) }
                    td.number { (mover.done.sum()) }
                    td.number { (mover.failed) }
                    td.orders { (self.view.orders(self.at, Scope::Mover, &mover.id, &[order, "limit"])) }
                }
            },
        )
    }

    fn failed(&self, all: &[DeadLetter]) -> Markup {
        let text = |one: &&DeadLetter| {
            format!("{} {} {} {} {}", one.fid, one.action, one.mover, errno(one.errno), one.data.text)
        };
        let table = self
            .view
            .table("Failed requests", &["File", "Action", "Error", "Mover", "Hint", "Time", ""])
            .short();
        let retry_all = self.view.orders(self.at, Scope::Failed, "all", &["retry", "forget"]);
        html! {
            (table.of(all.iter().rev(), text, |failed| html! {
                th { a href=(self.requests.with("fid", failed.fid)) { (failed.fid) } }
                td { (failed.action.to_lowercase()) }
                td.text {
                    (errno(failed.errno))
                    @if let Some(path) = &failed.missing { div.critical { "The copy of " (path) " is missing." } }
                    @if let Some(at) = failed.retry { div.note { "Tried again " (moment(seconds(at))) } }
                }
                td.name { (failed.mover) }
                td { (failed.data.text) }
                td.name { (moment(seconds(failed.failed))) }
                td.orders { (self.view.orders(self.at, Scope::Failed, &failed.fid.to_string(), &["retry"])) }
            }))
            p.row {
                @if all.len() > 1 && !retry_all.0.is_empty() {
                    span.note.end { "All " (all.len()) " failed requests: " } (retry_all)
                }
            }
        }
    }

    fn mdts(&self) -> Markup {
        let name = |mdt: Option<u32>| mdt.map_or("unknown".to_owned(), |index| format!("MDT{index:04x}"));
        self.view.table("MDTs", &["MDT", "Action", "Here", "#Still at the MDT"]).short().of(
            &self.status.top.mdts,
            |one| name(one.mdt),
            |one| {
                html! {
                    th { (name(one.mdt)) }
                    td { (one.action.to_lowercase()) }
                    td.name { (list(one.states.iter().map(|(state, count)| format!("{count} {state}")))) }
                    td.number { (one.at_mdt) }
                }
            },
        )
    }

    fn users(&self) -> Markup {
        let table = self
            .view
            .table("Top users", &["Owner (fair_share)", "#Waiting", "#Running", "#Oldest", "#Ending"])
            .short();
        table.of(
            &self.status.top.owners,
            |owner| owner.name.clone(),
            |owner| {
                html! {
                    th { (owner.kind) @if owner.name != owner.kind { " " (owner.name) } } (load(&owner.load))
                }
            },
        )
    }
}
