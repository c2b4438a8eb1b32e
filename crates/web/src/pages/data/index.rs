//! Renders the state of the policy engine's file index, and of the changelogs and engines that maintain it.

use coordinatool_policy_api::status::{IndexStatus, Status};
use maud::{Markup, html};

use super::{count, size, time};
use crate::pages::View;
use crate::pages::cell::Cell;
use crate::pages::parts::{badge, fact, or_dash};
use crate::site::ConnectionState;
use crate::site::policy::Engine;

pub(crate) fn summary(status: &Status, index: &IndexStatus) -> Markup {
    let state = if index.complete { badge("ok", "complete") } else { badge("warning", "incomplete") };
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

pub(crate) fn changelogs(view: &View<'_>, status: &Status) -> Markup {
    view.table("changelogs", "Changelogs", &["MDT", "User", "#Last record", "#Lag"])
        .with_short_pages()
        .render(
            &status.changelogs,
            |log| status.engine.mdt_name(log.mdt),
            |log| {
                let user = html! {
                    (log.user) " "
                    @if log.user_lost { (badge("critical", "lost")) }
                    @else if log.gap.is_some() { (badge("warning", "gap")) }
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

pub(crate) fn engines(view: &View<'_>, group: &str) -> Markup {
    let engines = view.site.engines.values().filter(|engine| engine.group == group);
    view.table("engines", "Policy engines", &["Address", "Role", "Version"]).render(
        engines,
        |engine| engine.address.clone(),
        |engine| {
            vec![
                Cell::header(&engine.address),
                Cell::plain(role(engine)),
                Cell::plain(or_dash(engine.status.as_ref().map(|status| &status.engine.version))),
            ]
        },
    )
}

fn role(engine: &Engine) -> Markup {
    match (&engine.connection, &engine.status) {
        (ConnectionState::Lost(_), _) => badge("critical", "not responding"),
        (_, None) => badge("plain", "waiting for data"),
        _ if engine.is_active() => badge("ok", "active"),
        (_, Some(status)) if status.engine.standby.is_some() => badge("plain", "standby"),
        _ => badge("warning", "inactive"),
    }
}
