//! Renders the state of the policy engine's file index, and of the changelogs and engines that maintain it.

use coordinatool_policy_api::status::{IndexStatus, Status};
use maud::{Html, html};

use super::{count, size, time};
use crate::pages::View;
use crate::pages::cell::Cell;
use crate::pages::parts::{badge, fact, or_dash};
use crate::pages::tone::Tone;
use crate::site::ConnectionState;
use crate::site::policy::Engine;

pub(crate) fn summary(status: &Status, index: &IndexStatus) -> Html {
    let state = if index.complete { badge(Tone::Ok, "complete") } else { badge(Tone::Warning, "incomplete") };
    let scan_end = index.completed_scan.as_ref().and_then(|scan| scan.ended);
    html! {
        dl.card #index {
            (fact("Index", state))
            (fact("Updated by", if status.changelogs.is_empty() { "scans only" } else { "changelogs" }))
            (fact("Last scan ended", or_dash(scan_end.map(time))))
            @if let Some(scan) = &index.running_scan {
                @let progress = format!("{} entries since {}", count(scan.entries), time(scan.started));
                (fact("Running scan", progress))
            }
            (fact("Changes to apply", count(index.backlog)))
            (fact("Unreadable files", count(index.unreadable)))
            (fact("Size", or_dash(status.engine.index_bytes.map(size))))
        }
    }
}

pub(crate) fn changelogs(view: &View<'_>, status: &Status) -> Html {
    view.table("changelogs", "Changelogs", &["MDT", "User", "#Last record", "#Lag"])
        .with_short_pages()
        .render(
            &status.changelogs,
            |log| status.engine.mdt_name(log.mdt),
            |log| {
                let user = html! {
                    (log.user) " "
                    @if log.user_lost { (badge(view.fault_tone(&status.engine.fsname), "lost")) }
                    @else if log.gap.is_some() { (badge(Tone::Warning, "gap")) }
                };
                vec![
                    Cell::header(status.engine.mdt_name(log.mdt)),
                    Cell::plain(user),
                    Cell::optional_count(log.last_record),
                    Cell::duration(log.lag_seconds),
                ]
            },
        )
}

pub(crate) fn engines(view: &View<'_>, group: &str) -> Html {
    let engines = view.site.engines.values().filter(|engine| engine.group == group);
    view.table("engines", "Policy engines", &["Address", "Role", "Version"]).render(
        engines,
        |engine| engine.address.clone(),
        |engine| {
            vec![
                Cell::header(&engine.address),
                Cell::plain(role(view, engine)),
                Cell::plain(or_dash(engine.status.as_ref().map(|status| &status.engine.version))),
            ]
        },
    )
}

fn role(view: &View<'_>, engine: &Engine) -> Html {
    match (&engine.connection, &engine.status) {
        (ConnectionState::Lost(_), _) => {
            badge(view.fault_tone(engine.fsname().unwrap_or(&engine.group)), "not responding")
        }
        (_, None) => badge(Tone::Plain, "waiting for data"),
        _ if engine.is_active() => badge(Tone::Ok, "active"),
        (_, Some(status)) if status.engine.standby.is_some() => badge(Tone::Plain, "standby"),
        _ => badge(Tone::Warning, "inactive"),
    }
}
