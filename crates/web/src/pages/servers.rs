//! The server list and the page of one server.

use coordinatool_observer_api::network::Interface;
use coordinatool_observer_api::probe::ProbeResult;
use coordinatool_observer_api::source_name;
use maud::{Html, html};

use super::cell::Cell;
use super::parts::{badge, fact, link, list, or_dash, stale_warning};
use super::tone::Tone;
use super::{Page, View, target};
use crate::natural_order::NaturalKey;
use crate::site::health::burst::{Burst, WINDOW_SECONDS};
use crate::site::{ConnectionState, Server};
use crate::time::{now, span};
use crate::units::Unit;
use crate::url::Url;

pub(crate) fn all(view: &View<'_>) -> Option<Page> {
    let content = html! {
        (table(view, |_| true)) (view.widgets("", &["cpu&by=server", "memory&by=server", "load&by=server"]))
    };
    Some(Page::new("Servers", content))
}

/// Renders the page of one server.
pub(crate) fn one(view: &View<'_>) -> Option<Page> {
    let (name, server) = view.site.server(view.url.get("name"))?;
    let targets: Vec<_> =
        view.site.targets.values().filter(|target| target.server == name).map(|target| &**target).collect();

    let content = html! {
        (view.alerts_about(|alert| alert.subject == name))
        (stale_warning(&server.connection))
        dl.card {
            (fact("State", state(view, name, server)))
            (fact("Lustre", or_dash(server.host.version.as_ref())))
            (fact("LNet", interfaces(view, name, server)))
            (fact("See also", html! { a href=(Url::new("/logs").with("server", name)) { "logs" } }))
        }
        (view.widgets(name, &["cpu", "memory", "load"]))
        (target::table(view, &targets))
        (target::volumes(view, &targets))
        (lnet_table(view, name, server))
        @if !server.network.routes.is_empty() { (routes_table(view, server)) }
        @if !server.probe.targets.is_empty() { (probes_table(view, server)) }
        (readings_table(view, server))
    };
    Some(Page::new(name, content))
}

fn routes_table(view: &View<'_>, server: &Server) -> Html {
    view.table("routes", "LNet routes", &["Router", "Network", "State"]).render(
        &server.network.routes,
        |route| format!("{} {} {}", route.gateway, route.net, route.state),
        |route| vec![Cell::header(&route.gateway), Cell::plain(&route.net), Cell::plain(&route.state)],
    )
}

/// Renders the last probe of each target, for an observer on a client. Failed probes come first.
fn probes_table(view: &View<'_>, client: &Server) -> Html {
    let mut results: Vec<_> = client.probe.targets.iter().collect();
    results.sort_by_key(|result| result.failure.is_none());
    view.table("probes", "Probes", &["Target", "Result", "#Status request", "#Open", "#Write", "#Age"])
        .render(results, |result| result.target.clone(), |result| probe_cells(view, result))
}

fn probe_cells(view: &View<'_>, result: &ProbeResult) -> Vec<Cell> {
    let outcome = match (&result.failure, result.timing) {
        (Some(failure), _) => html! { (badge(view.fault_tone(&result.target), "failed")) (failure.error) },
        (None, Some(_)) => badge(Tone::Ok, "ok"),
        (None, None) => badge(Tone::Plain, "waiting for data"),
    };
    let request = result.timing.map(|timing| timing.request_seconds * 1e6);
    let open = result.timing.map(|timing| timing.open_seconds * 1e6);
    let write = result.timing.map(|timing| timing.write_seconds * 1e6);

    vec![
        Cell::header(&result.target),
        Cell::plain(outcome),
        Cell::optional_quantity(Unit::Microseconds, request),
        Cell::optional_quantity(Unit::Microseconds, open),
        Cell::optional_quantity(Unit::Microseconds, write),
        Cell::duration(result.age_seconds),
    ]
}

fn readings_table(view: &View<'_>, server: &Server) -> Html {
    view.table("readings", "Observer readings", &["Source", "#Age", "Problems"]).render(
        &server.sources,
        |(name, _)| (*name).clone(),
        |(name, source)| {
            vec![
                Cell::header(name),
                Cell::duration(server.age(source, now())),
                Cell::text(list(source.stuck.iter().chain(&source.problems))),
            ]
        },
    )
}

/// Renders the servers that match the filter. Unresponsive servers come first.
pub(crate) fn table(view: &View<'_>, is_selected: impl Fn(&str) -> bool) -> Html {
    let mut servers: Vec<_> = view.site.servers.iter().filter(|(name, _)| is_selected(name)).collect();
    servers.sort_by_cached_key(|(name, server)| {
        (server.connection == ConnectionState::Responding, NaturalKey::of(name))
    });
    view.table("servers", "Servers", &["Server", "State", "Lustre", "LNet", "CPU", "Memory", "#Targets"])
        .render(
            servers,
            |(name, server)| format!("{name} {}", server.host.version.as_deref().unwrap_or("")),
            |(name, server)| server_cells(view, name, server),
        )
}

fn server_cells(view: &View<'_>, name: &str, server: &Server) -> Vec<Cell> {
    let target_count = if server.is_fresh(source_name::TARGETS) { Some(server.targets.len()) } else { None };
    vec![
        Cell::header(link("/server", name)),
        Cell::plain(state(view, name, server)),
        Cell::plain(or_dash(server.host.version.as_ref())),
        Cell::plain(interfaces(view, name, server)),
        Cell::usage(server.metric("cpu")),
        Cell::usage(server.metric("memory")),
        Cell::optional_count(target_count),
    ]
}

fn lnet_table(view: &View<'_>, name: &str, server: &Server) -> Html {
    let recent_title = format!("#Errors in the last {}", span(WINDOW_SECONDS));
    let columns = ["NID", "State", "#Health (of 1000)", "#Failed sends", "#Dropped messages", &recent_title];
    view.table("interfaces", "LNet interfaces", &columns).render(
        &server.network.interfaces,
        |interface| interface.nid.clone(),
        |interface| {
            vec![
                Cell::header(&interface.nid),
                Cell::plain(&interface.status),
                Cell::optional_count(interface.health),
                Cell::optional_count(interface.error_count),
                Cell::optional_count(interface.drop_count),
                Cell::optional_count(recent_errors(view, name, server, interface)),
            ]
        },
    )
}

/// Returns `None` without current error counters, because 0 would suggest a healthy interface.
fn recent_errors(view: &View<'_>, name: &str, server: &Server, interface: &Interface) -> Option<u64> {
    if !server.is_fresh(source_name::NETWORK) || interface.errors().is_none() {
        return None;
    }
    view.site.health.lnet_errors.get(&(name.to_owned(), interface.nid.clone())).map(Burst::count)
}

fn state(view: &View<'_>, name: &str, server: &Server) -> Html {
    match (&server.connection, &server.host.health) {
        (ConnectionState::NotPolled, _) => badge(Tone::Plain, "connecting"),
        (ConnectionState::Lost(why), _) => html! { (badge(view.fault_tone(name), "not responding")) (why) },
        _ if !server.is_fresh(source_name::HOST) => badge(Tone::Warning, "no recent data"),
        (_, None) => badge(Tone::Plain, "Lustre is not loaded"),
        (_, Some(health)) => {
            badge(if health.state == "healthy" { Tone::Ok } else { view.fault_tone(name) }, &health.state)
        }
    }
}

fn interfaces(view: &View<'_>, name: &str, server: &Server) -> Html {
    let real = server.network.interfaces.iter().filter(|interface| interface.nid != "0@lo");
    list(real.map(|interface| {
        html! {
            (interface.nid) @if interface.status != "up" { " " (badge(view.fault_tone(name), &interface.status)) }
        }
    }))
}
