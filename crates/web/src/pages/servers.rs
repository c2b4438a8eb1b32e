//! The servers, and whether they tell how they are.

use maud::{Markup, html};

use super::parts::{badge, link, list, or_dash, out_of_date, share};
use super::{Page, View, target};
use crate::site::{Contact, Server};
use crate::time::span;

pub fn all(view: &View<'_>) -> Option<Page> {
    let content = html! {
        (table(view, |_| true)) (view.widgets("", &["cpu&by=server", "memory&by=server", "load&by=server"]))
    };
    Some(Page::new("Servers", content))
}

pub fn one(view: &View<'_>) -> Option<Page> {
    let (name, server) = view.site.server(view.address.get("name"))?;
    let targets: Vec<_> =
        view.site.targets.values().filter(|target| target.server == name).map(|target| &**target).collect();
    let content = html! {
        (view.alerts_about(|alert| alert.subject == name))
        (out_of_date(&server.contact))
        dl.card {
            div { dt { "State" } dd { (state(server)) } }
            div { dt { "Lustre" } dd { (or_dash(server.host.version.as_ref())) } }
            div { dt { "LNet" } dd { (interfaces(server)) } }
        }
        (view.widgets(name, &["cpu", "memory", "load"]))
        (target::table(view, &targets))
        (target::volumes(view, &targets))
        (view.table("Readings", &["Source", "#Age", "Problems"]).of(&server.sources, |(name, _)| (*name).clone(), |(name, source)| html! {
            th { (name) }
            td.number { (or_dash(source.age.map(span))) }
            td.text { (list(source.stuck.iter().chain(&source.problems))) }
        }))
    };
    Some(Page::new(name, content))
}

/// Those that do not answer come first.
pub fn table(view: &View<'_>, is_meant: impl Fn(&str) -> bool) -> Markup {
    let mut servers: Vec<_> = view.site.servers.iter().filter(|(name, _)| is_meant(name)).collect();
    servers.sort_by_key(|(_, server)| server.contact == Contact::Answers);
    view.table("Servers", &["Server", "State", "Lustre", "LNet", "Processors", "Memory", "#Targets"]).of(
        servers,
        |(name, server)| format!("{name} {}", server.host.version.as_deref().unwrap_or("")),
        |(name, server)| {
            html! {
                th { (link("/server", name)) }
                td { (state(server)) }
                td { (or_dash(server.host.version.as_ref())) }
                td { (interfaces(server)) }
                td { (share(server.figure("cpu"))) }
                td { (share(server.figure("memory"))) }
                td.number { (or_dash(server.is_fresh("targets").then_some(server.targets.len()))) }
            }
        },
    )
}

fn state(server: &Server) -> Markup {
    match (&server.contact, &server.host.health) {
        (Contact::NotAsked, _) => badge("plain", "being asked"),
        (Contact::Lost(why), _) => html! { (badge("critical", "no answer")) (why) },
        _ if !server.is_fresh("host") => badge("warning", "not read"),
        (_, None) => badge("plain", "Lustre is not loaded"),
        (_, Some(health)) => {
            badge(if health.state == "healthy" { "well" } else { "critical" }, &health.state)
        }
    }
}

fn interfaces(server: &Server) -> Markup {
    let real = server.network.interfaces.iter().filter(|interface| interface.nid != "0@lo");
    list(real.map(|interface| {
        html! {
            (interface.nid) @if interface.status != "up" { " " (badge("critical", &interface.status)) }
        }
    }))
}
