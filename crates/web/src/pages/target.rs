//! The page of one target, and the tables of targets and their volumes.

use maud::{Markup, html};

use super::parts::{badge, link, list, or_dash, post, usage_bar};
use super::{Page, View, storage, target_health};
use crate::address::Address;
use crate::auth::{Role, User};
use crate::metrics::Kind;
use crate::site::health::Impairment;
use crate::site::target::{State, Target};
use crate::time::{now, span};
use crate::units::{Unit, bytes};

pub fn page(view: &View<'_>) -> Option<Page> {
    let name = view.address.get("name");
    let target = view.site.targets.get(name)?;
    let metrics = match target.kind {
        Kind::Ost => ["bandwidth", "latency", "requests", "used&chart=area", "space", "objects"],
        _ => {
            ["each_operation&chart=area", "mdt_latency", "clients", "files&chart=area", "mdt_space", "inodes"]
        }
    };
    let content = html! {
        (view.alerts_about(|alert| alert.subject == name || alert.subject == target.server))
        dl.card {
            div { dt { "State" } dd { (state(view, target)) } }
            div { dt { "File system" } dd { (link("/fs", &target.file_system)) } }
            div { dt { "Server" } dd { (server(target)) } }
            div { dt { "Failover servers" } dd { (standby(view, target)) } }
            @if let Some(group) = view.site.group_of(target) {
                div {
                    dt { "Resource group" }
                    dd { a href=(Address::new("/ha").with("groups", &group.id)) { (group.id) } }
                }
            }
            div { dt { "Mount point" } dd { (or_dash(target.facts.mounted_on.as_ref())) } }
            div { dt { "Space used" } dd { (usage_bar(target.space_used())) } }
            div { dt { "Inodes used" } dd { (usage_bar(target.inodes_used())) } }
            @if target.state != State::Mounted && target.read_at > 0 {
                div { dt { "Last reading" } dd { (span(now().saturating_sub(target.read_at))) " ago" } }
            }
            div { dt { "Projected full" } dd { (forecast(view, &[target])) } }
            div { dt { "See also" } dd { a href=(Address::new("/events").with("events", name)) { "events" } ", " a href=(Address::new("/logs").with("target", name)) { "logs" } } }
        }
        (target_health::comparison(view, target))
        (view.widgets(name, &metrics))
        (view.top_of_target(name))
        (volumes(view, &[target]))
        (storage::of_target(view, target))
        (target_health::io_sizes(&[target]))
        (target_health::changelog(view, target))
        @if target.state != State::Mounted && view.role == Role::Administrator {
            p { a.button href=(Address::of("/forget", name)) { "Forget this target…" } }
        }
    };
    Some(Page::new(name, content))
}

pub fn forget(view: &View<'_>, user: &User) -> Option<Page> {
    let target = view.site.targets.get(view.address.get("name"))?;
    let content = html! {
        div.card.stack {
            p { "Use this for a target that was removed permanently. The web UI stops reporting it as \
                 missing and renames its history file. Nothing changes on the servers." }
            (post(user, view.address, html! { button.primary { "Forget " (target.name()) } }))
            (post(user, &Address::of("/forget", &target.file_system), html! {
                button { "Forget all unmounted targets of " (target.file_system) }
            }))
        }
    };
    Some(Page::new("Forget a target", content))
}

/// Renders a table of targets. Targets that are unmounted, in recovery or unhealthy come first.
pub fn table(view: &View<'_>, targets: &[&Target]) -> Markup {
    let mut targets = targets.to_vec();
    targets.sort_by_cached_key(|target| {
        (target.state == State::Mounted, target.recovery().is_none(), findings(view, target).is_empty())
    });
    view.table(
        "Targets",
        &[
            "Target",
            "State",
            "Server",
            "#Read",
            "#Write",
            "#Requests",
            "#Latency",
            "Failover servers",
            "Space used",
            "Inodes used",
            "Projected full",
        ],
    )
    .of(targets, text, |target| {
        html! {
            th { (link("/target", target.name())) }
            td { (state(view, target)) }
            td { (server(target)) }
            td.number { (Unit::BytesPerSecond.show(target.metric("read"))) }
            td.number { (Unit::BytesPerSecond.show(target.metric("write"))) }
            td.number { (or_dash(target.request_rate().map(|rate| Unit::PerSecond.show(rate as f32)))) }
            td.number { (Unit::Microseconds.show(target.metric(target.latency_metric()))) }
            td { (standby(view, target)) }
            td { (usage_bar(target.space_used())) }
            td { (usage_bar(target.inodes_used())) }
            td.name data-sort=[view.site.days_until_full(&[target])] { (forecast(view, &[target])) }
        }
    })
}

/// Renders the device of each target and its underlying disks.
pub fn volumes(view: &View<'_>, targets: &[&Target]) -> Markup {
    let table = view
        .table("Volumes", &["Device", "Target", "Backend", "#Size", "Underlying devices", "WWID"])
        .short();
    table.of(targets.iter().copied(), text, |target| {
        let path = target.facts.device.as_deref().unwrap_or("–");
        let storage = view.site.servers.get(&target.server).map(|server| server.storage.clone()).unwrap_or_default();
        let device = storage.device(path);
        let pool = storage.pool(path);
        let parts = device.iter().flat_map(|device| &device.consists_of).map(|part| {
            let model = storage.device(&format!("/dev/{part}")).and_then(|part| part.model.as_ref());
            html! { (part) @if let Some(model) = model { " (" (model) ")" } }
        });
        let size = device.map(|device| device.bytes).or(pool.and_then(|pool| pool.bytes));
        html! {
            th { (path) }
            td { (link("/target", target.name())) }
            td { (or_dash(target.facts.backend.as_ref())) }
            td.number { (or_dash(size.or(target.facts.size_kilobytes.map(|size| size * 1024.0)).map(bytes))) }
            td.name { @if let Some(pool) = pool { "pool " (pool.name) ", " (pool.health) } @else { (list(parts)) } }
            td.name { (or_dash(device.and_then(|device| device.wwid.as_ref()))) }
        }
    })
}

pub fn forecast(view: &View<'_>, targets: &[&Target]) -> String {
    match view.site.days_until_full(targets) {
        Some(0 | 1) => "within two days".to_owned(),
        Some(days) => format!("in {days} days"),
        None => "–".to_owned(),
    }
}

fn text(target: &&Target) -> String {
    format!("{} {} {}", target.name(), target.server, target.facts.device.as_deref().unwrap_or(""))
}

fn server(target: &Target) -> Markup {
    html! {
        @if target.server.is_empty() {
            "–"
        } @else {
            @if target.state != State::Mounted { "last on " } (link("/server", &target.server))
        }
    }
}

fn standby(view: &View<'_>, target: &Target) -> Markup {
    list(view.site.standby(target).into_iter().map(|name| link("/server", name)))
}

/// Returns the tone and the label of each health finding.
fn findings(view: &View<'_>, target: &Target) -> Vec<(&'static str, &'static str)> {
    let health = &view.site.health;
    let impairment = health.impairment(target.name()).map(|impairment| match impairment {
        Impairment::Stalled(_) => ("critical", "stalled"),
        Impairment::Slow(..) => ("warning", "slow"),
    });
    let verdicts = health
        .verdicts_on(target.name())
        .map(|verdict| (if verdict.is_critical() { "critical" } else { "warning" }, verdict.label()));
    let mut findings: Vec<_> = impairment.into_iter().chain(verdicts).collect();
    findings.dedup();
    findings
}

fn state(view: &View<'_>, target: &Target) -> Markup {
    html! { @for (tone, label) in findings(view, target) { (badge(tone, label)) } (mount_state(view, target)) }
}

fn mount_state(view: &View<'_>, target: &Target) -> Markup {
    match (target.state, target.recovery()) {
        _ if view.site.is_stopped_deliberately(target) => badge("plain", "stopped"),
        (State::Unmounted, _) => badge("critical", "not mounted"),
        (State::Unknown, _) => badge("critical", "unknown"),
        (State::Mounted, None) => badge("ok", "mounted"),
        (State::Mounted, Some(recovery)) => html! {
            span.name {
                (badge("warning", recovery.status.to_lowercase().replace('_', " ")))
                @if let (Some(back), Some(all)) = (recovery.connected_clients.or(recovery.completed_clients), recovery.total_clients) {
                    progress value=(back) max=(all) aria-hidden="true" {} " " (back) " of " (all) " clients"
                }
                @if let Some(left) = recovery.time_remaining { ", timeout in " (span(left)) }
            }
        },
    }
}
