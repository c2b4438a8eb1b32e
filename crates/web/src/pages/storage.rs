//! The Storage page: storage components and the targets that depend on each.

use coordinatool_base::host_name::is_same_host;
use coordinatool_observer_api::storage::{Component, ComponentState};
use maud::{Html, html};
use serde_json::Value;

use super::cell::Cell;
use super::parts::{badge, link, list};
use super::tone::Tone;
use super::{Page, View};
use crate::actions::{self, ActionScope};
use crate::natural_order::NaturalKey;
use crate::site::storage::Node;
use crate::site::target::Target;
use crate::units::bytes;

const COLUMNS: [&str; 7] = ["Component", "State", "Type", "Server", "Dependent targets", "Details", ""];
/// Maximum number of targets that one row lists by name.
const MAX_NAMES_LISTED: usize = 6;

pub(crate) fn page(view: &View<'_>) -> Option<Page> {
    let nodes = worst_first(view.site.components().collect());
    let content = html! {
        (view.alerts_about(|alert| alert.page.path() == "/storage"))
        (view.table("components", "Components", &COLUMNS).render(nodes, text, |node| row(view, *node)))
    };
    Some(Page::new("Storage", content))
}

/// Renders the components that a target depends on. The result is empty if its server reports none.
pub(crate) fn of_target(view: &View<'_>, target: &Target) -> Html {
    let nodes = worst_first(view.site.components_of(target));
    if nodes.is_empty() {
        return Html::default();
    }
    view.table("components", "Storage components", &COLUMNS)
        .with_short_pages()
        .render(nodes, text, |node| row(view, *node))
}

fn worst_first(mut nodes: Vec<Node<'_>>) -> Vec<Node<'_>> {
    nodes.sort_by_cached_key(|node| {
        (
            std::cmp::Reverse(node.component().state.filter(|state| *state != ComponentState::Ok)),
            NaturalKey::of(node.server),
        )
    });
    nodes
}

fn text(node: &Node<'_>) -> String {
    let one = node.component();
    let state = one.state.map_or("", label);
    let problem = one.problem.as_deref().unwrap_or("");
    let details = details(one).collect::<Vec<_>>().join(" ");
    [one.title(), &one.id, &one.kind, state, problem, node.server, node.plugin().unwrap_or(""), &details]
        .join(" ")
}

fn row(view: &View<'_>, node: Node<'_>) -> Vec<Cell> {
    let component = node.component();
    let targets = view.site.dependent_targets(node);
    vec![
        Cell::header(component.title()),
        Cell::plain(html! {
            @if let Some(state) = component.state { (badge(tone(view, node, state), label(state))) } @else { "– " }
            (component.problem.as_deref().unwrap_or(""))
        }),
        Cell::plain(&component.kind),
        Cell::plain(html! {
            (link("/server", node.server)) @if let Some(plugin) = node.plugin() { ", plugin " (plugin) }
        }),
        Cell::plain(html! {
            (list(targets.iter().take(MAX_NAMES_LISTED).map(|name| link("/target", name))))
            @if targets.len() > MAX_NAMES_LISTED { " and " (targets.len() - MAX_NAMES_LISTED) " more" }
        }),
        Cell::text(list(details(component))),
        Cell::actions(actions(view, node).unwrap_or_default()),
    ]
}

/// Renders buttons for the plugin's actions on a component. Actions run through a manager, so the server must
/// belong to an HA cluster.
fn actions(view: &View<'_>, node: Node<'_>) -> Option<Html> {
    let one = node.component();
    let verb = actions::verbs(ActionScope::Component, view.role).next()?;
    let part = format!("{}/{}", node.plugin()?, one.id);
    let mut hosts = view
        .site
        .clusters()
        .flat_map(|(at, status)| status.hosts.iter().map(move |host| (at, host.id.as_str())));
    let (at, host) = hosts.find(|(_, host)| is_same_host(host, node.server))?;
    let url = actions::url(at, ActionScope::Component, host, verb.name).with("part", part);
    Some(html! {
        @for action in &one.actions {
            a.button href=(url.with("value", action)) aria-label={ (action) " " (one.title()) } {
                (action) "…"
            }
            " "
        }
    })
}

fn tone(view: &View<'_>, node: Node<'_>, state: ComponentState) -> Tone {
    match state {
        ComponentState::Ok => Tone::Ok,
        ComponentState::Degraded => Tone::Warning,
        ComponentState::Failed => view.fault_tone(node.server),
    }
}

fn label(state: ComponentState) -> &'static str {
    match state {
        ComponentState::Ok => "ok",
        ComponentState::Degraded => "degraded",
        ComponentState::Failed => "failed",
    }
}

fn details(component: &Component) -> impl Iterator<Item = String> {
    let all = component.attributes.iter().chain(&component.statistics);
    let shown = all.map(|(name, value)| match (name.replace('_', " "), value) {
        (name, Value::Number(size)) if name == "bytes" => bytes(size.as_f64().unwrap_or(0.0)),
        (name, Value::String(text)) => format!("{name} {text}"),
        (name, other) => format!("{name} {other}"),
    });
    shown.chain(component.wwid.iter().map(|wwid| format!("WWID {wwid}")))
}
