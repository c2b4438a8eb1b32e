//! The server list and the page of one server.

use maud::{Markup, html};

use super::parts::{badge, link, list, or_dash, stale_warning, usage_bar};
use super::{Page, View, target};
use crate::address::Address;
use crate::natural_order::NaturalKey;
use crate::site::health::burst::{Burst, WINDOW_SECONDS};
use crate::site::{ConnectionState, Server};
use crate::time::{now, span};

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
        (stale_warning(&server.contact))
        dl.card {
            div { dt { "State" } dd { (state(server)) } }
            div { dt { "Lustre" } dd { (or_dash(server.host.version.as_ref())) } }
            div { dt { "LNet" } dd { (interfaces(server)) } }
            div { dt { "See also" } dd { a href=(Address::new("/logs").with("server", name)) { "logs" } } }
        }
        (view.widgets(name, &["cpu", "memory", "load"]))
        (target::table(view, &targets))
        (target::volumes(view, &targets))
        (lnet_table(view, name, server))
        (view.table("Observer readings", &["Source", "#Age", "Problems"]).of(&server.sources, |(name, _)| (*name).clone(), |(name, source)| html! {
            th { (name) }
            td.number { (or_dash(server.age(source, now()).map(span))) }
            td.text { (list(source.stuck.iter().chain(&source.problems))) }
        }))
    };
    Some(Page::new(name, content))
}

/// Renders the servers that match the filter. Unresponsive servers come first.
pub fn table(view: &View<'_>, is_selected: impl Fn(&str) -> bool) -> Markup {
    let mut servers: Vec<_> = view.site.servers.iter().filter(|(name, _)| is_selected(name)).collect();
    servers.sort_by_cached_key(|(name, server)| {
        (server.contact == ConnectionState::Responding, NaturalKey::of(name))
    });
    view.table("Servers", &["Server", "State", "Lustre", "LNet", "CPU", "Memory", "#Targets"]).of(
        servers,
        |(name, server)| format!("{name} {}", server.host.version.as_deref().unwrap_or("")),
        |(name, server)| {
            html! {
                th { (link("/server", name)) }
                td { (state(server)) }
                td { (or_dash(server.host.version.as_ref())) }
                td { (interfaces(server)) }
                td { (usage_bar(server.metric("cpu"))) }
                td { (usage_bar(server.metric("memory"))) }
                td.number { (or_dash(server.is_fresh("targets").then_some(server.targets.len()))) }
            }
        },
    )
}

fn lnet_table(view: &View<'_>, name: &str, server: &Server) -> Markup {
    let recent_title = format!("#Errors in the last {}", span(WINDOW_SECONDS));
    let columns = ["NID", "State", "#Health (of 1000)", "#Failed sends", "#Dropped messages", &recent_title];
    view.table("LNet interfaces", &columns).of(&server.network.interfaces, |interface| interface.nid.clone(), |interface| {
        let recent = view.site.health.lnet_errors.get(&(name.to_owned(), interface.nid.clone()));
        let recent = recent.filter(|_| server.is_fresh("network") && interface.errors().is_some());
        html! {
            th { (interface.nid) }
            td { (interface.status) }
            @for value in [interface.health, interface.error_count, interface.drop_count, recent.map(Burst::count)] {
                td.number { (or_dash(value)) }
            }
        }
    })
}

fn state(server: &Server) -> Markup {
    match (&server.contact, &server.host.health) {
        (ConnectionState::NotPolled, _) => badge("plain", "connecting"),
        (ConnectionState::Lost(why), _) => html! { (badge("critical", "not responding")) (why) },
        _ if !server.is_fresh("host") => badge("warning", "no recent data"),
        (_, None) => badge("plain", "Lustre is not loaded"),
        (_, Some(health)) => badge(if health.state == "healthy" { "ok" } else { "critical" }, &health.state),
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
