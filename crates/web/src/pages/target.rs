//! The page of one target, and the tables of targets and their volumes.

use coordinatool_observer_api::targets::Recovery;
use maud::{Html, html};

use super::cell::Cell;
use super::parts::{badge, fact, link, list, or_dash, post_form, usage_bar};
use super::tone::Tone;
use super::{Page, View, storage, target_health};
use crate::auth::{Role, User};
use crate::history::FORGOTTEN_RETENTION_DAYS;
use crate::metrics::ObjectKind;
use crate::site::Site;
use crate::site::health::Impairment;
use crate::site::health::reported::ReportedState;
use crate::site::target::{MountState, Target};
use crate::time::{now, span};
use crate::units::Unit;
use crate::url::Url;

#[rustfmt::skip]
const COLUMNS: [&str; 11] = [
    "Target", "State", "Server", "#Read", "#Write", "#Requests", "#Latency", "Failover servers", "Space used",
    "Inodes used", "Projected full",
];
const OST_WIDGETS: [&str; 6] = ["bandwidth", "latency", "requests", "used&chart=area", "space", "objects"];
const MDT_WIDGETS: [&str; 6] =
    ["each_operation&chart=area", "mdt_latency", "clients", "files&chart=area", "mdt_space", "inodes"];

pub(crate) fn page(view: &View<'_>) -> Option<Page> {
    let name = view.url.get("name");
    let target = view.site.targets.get(name)?;
    let widgets = if target.kind == ObjectKind::Ost { OST_WIDGETS } else { MDT_WIDGETS };

    let content = html! {
        (view.alerts_about(|alert| alert.subject == name || alert.subject == target.server))
        (summary(view, target))
        (target_health::comparison(view, target))
        (view.widgets(name, &widgets))
        (view.top_of_target(name))
        (volumes(view, &[target]))
        (storage::of_target(view, target))
        (target_health::io_sizes(&[target]))
        (target_health::changelog(view, target))
        @if target.state != MountState::Mounted && view.role == Role::Administrator {
            p { a.button href=(Url::of("/forget", name)) { "Forget this target…" } }
        }
    };
    Some(Page::new(name, content))
}

/// Renders the card with the target's state, servers and usage. The age of the last reading is shown only for
/// a target that is not known to be mounted.
fn summary(view: &View<'_>, target: &Target) -> Html {
    let group_link = view.site.group_of(target).map(|group| {
        html! { a href=(Url::new("/ha").with("groups", &group.id)) { (group.id) } }
    });
    let related_pages = html! {
        a href=(Url::new("/events").with("events", target.name())) { "events" } ", "
        a href=(Url::new("/logs").with("target", target.name())) { "logs" }
    };

    html! {
        dl.card {
            (fact("State", state(view, target)))
            (fact("File system", link("/fs", &target.file_system)))
            (fact("Server", server(target)))
            (fact("Failover servers", failover_servers(view, target)))
            @if let Some(group_link) = group_link { (fact("Resource group", group_link)) }
            (fact("Mount point", or_dash(target.facts.mounted_on.as_ref())))
            (fact("Space used", usage_bar(target.space_used())))
            (fact("Inodes used", usage_bar(target.inodes_used())))
            @if target.state != MountState::Mounted && target.read_at > 0 {
                (fact("Last reading", format!("{} ago", span(now().saturating_sub(target.read_at)))))
            }
            (fact("Projected full", forecast(view, &[target])))
            (fact("See also", related_pages))
        }
    }
}

pub(crate) fn forget(view: &View<'_>, user: &User) -> Option<Page> {
    let target = view.site.targets.get(view.url.get("name"))?;
    let content = html! {
        div.card.stack {
            p { "Use this for a target that was removed permanently. The web UI stops reporting it as \
                 missing, and deletes its history after " (FORGOTTEN_RETENTION_DAYS) " days. Nothing changes \
                 on the servers." }
            (post_form(user, view.url, html! { button.primary { "Forget " (target.name()) } }))
            (post_form(user, &Url::of("/forget", &target.file_system), html! {
                button { "Forget all unmounted targets of " (target.file_system) }
            }))
        }
    };
    Some(Page::new("Forget a target", content))
}

/// Renders a table of targets. Targets that are unmounted, in recovery or unhealthy come first.
pub(crate) fn table(view: &View<'_>, targets: &[&Target]) -> Html {
    let mut targets = targets.to_vec();
    targets.sort_by_cached_key(|target| {
        (
            target.state == MountState::Mounted,
            target.recovery().is_none(),
            findings(view.site, target).is_empty(),
        )
    });
    view.table("targets", "Targets", &COLUMNS).render(targets, text, |target| target_cells(view, target))
}

fn target_cells(view: &View<'_>, target: &Target) -> Vec<Cell> {
    let days_until_full = view.site.days_until_full(&[target]);
    vec![
        Cell::header(link("/target", target.name())),
        Cell::plain(state(view, target)),
        Cell::plain(server(target)),
        Cell::quantity(Unit::BytesPerSecond, target.metric("read")),
        Cell::quantity(Unit::BytesPerSecond, target.metric("write")),
        Cell::optional_quantity(Unit::PerSecond, target.request_rate()),
        Cell::quantity(Unit::Microseconds, target.metric(target.latency_metric())),
        Cell::plain(failover_servers(view, target)),
        Cell::usage(target.space_used()),
        Cell::usage(target.inodes_used()),
        Cell::unbroken(forecast(view, &[target])).sorted_by(days_until_full.map(|days| days as f64)),
    ]
}

/// Renders the device of each target and its underlying disks.
pub(crate) fn volumes(view: &View<'_>, targets: &[&Target]) -> Html {
    let columns = ["Device", "Target", "Backend", "#Size", "Underlying devices", "WWID"];
    let table = view.table("volumes", "Volumes", &columns).with_short_pages();
    table.render(targets.iter().copied(), text, |target| volume_cells(view, target))
}

/// Returns the cells of a target's device, from the storage data of the target's current or last server. If
/// that data has no size for the device or pool, the target's own size is shown.
fn volume_cells(view: &View<'_>, target: &Target) -> Vec<Cell> {
    // The path names a block device for ldiskfs, and a dataset of a pool for ZFS.
    let path = target.facts.device.as_deref().unwrap_or("–");
    let storage =
        view.site.servers.get(&target.server).map(|server| server.storage.clone()).unwrap_or_default();
    let device = storage.device(path);
    let pool = storage.pool(path);

    // `underlying` is the pool with its health, or the disks from which the device is made.
    let size =
        device.map(|device| device.bytes).or(pool.and_then(|pool| pool.bytes)).map(|bytes| bytes as f64);
    let underlying = match pool {
        Some(pool) => html! { "pool " (pool.name) ", " (pool.health) },
        None => list(device.iter().flat_map(|device| &device.consists_of).map(|name| {
            let model = storage.device(&format!("/dev/{name}")).and_then(|disk| disk.model.as_ref());
            html! { (name) @if let Some(model) = model { " (" (model) ")" } }
        })),
    };

    vec![
        Cell::header(path),
        Cell::plain(link("/target", target.name())),
        Cell::plain(or_dash(target.facts.backend.as_ref())),
        Cell::size(size.or(target.facts.size_kilobytes.map(|size| size as f64 * 1024.0))),
        Cell::unbroken(underlying),
        Cell::unbroken(or_dash(device.and_then(|device| device.wwid.as_ref()))),
    ]
}

pub(crate) fn forecast(view: &View<'_>, targets: &[&Target]) -> String {
    match view.site.days_until_full(targets) {
        Some(0 | 1) => "within two days".to_owned(),
        Some(days) => format!("in {days} days"),
        None => "–".to_owned(),
    }
}

fn text(target: &&Target) -> String {
    format!("{} {} {}", target.name(), target.server, target.facts.device.as_deref().unwrap_or(""))
}

fn server(target: &Target) -> Html {
    html! {
        @if target.server.is_empty() {
            "–"
        } @else {
            @if target.state != MountState::Mounted { "last on " } (link("/server", &target.server))
        }
    }
}

fn failover_servers(view: &View<'_>, target: &Target) -> Html {
    list(view.site.standby(target).into_iter().map(|name| link("/server", name)))
}

/// Returns the label of each health finding.
fn findings(site: &Site, target: &Target) -> Vec<&'static str> {
    let impairment = site.health.impairment(target.name()).map(|impairment| match impairment {
        Impairment::Stalled(_) => "stalled",
        Impairment::Slow(..) => "slow",
    });
    let mut findings: Vec<_> =
        impairment.into_iter().chain(site.reported_states_of(target).map(ReportedState::label)).collect();
    findings.dedup();
    findings
}

fn mount_label(site: &Site, target: &Target) -> &'static str {
    match target.state {
        _ if site.is_stopped_deliberately(target) => "stopped",
        MountState::Unmounted => "not mounted",
        MountState::Unknown => "unknown",
        MountState::Mounted if target.recovery().is_some() => "in recovery",
        MountState::Mounted => "mounted",
    }
}

/// Returns the words of a target's badges, for the API.
pub(crate) fn state_labels(site: &Site, target: &Target) -> Vec<String> {
    [mount_label(site, target)].into_iter().chain(findings(site, target)).map(str::to_owned).collect()
}

fn state(view: &View<'_>, target: &Target) -> Html {
    html! {
        @for label in findings(view.site, target) { (badge(view.fault_tone(target.name()), label)) }
        (mount_state(view, target))
    }
}

fn mount_state(view: &View<'_>, target: &Target) -> Html {
    let tone = match (target.state, target.recovery()) {
        _ if view.site.is_stopped_deliberately(target) => Tone::Plain,
        (MountState::Unmounted | MountState::Unknown, _) => view.fault_tone(target.name()),
        (MountState::Mounted, None) => Tone::Ok,
        (MountState::Mounted, Some(recovery)) => return recovery_progress(recovery),
    };
    badge(tone, mount_label(view.site, target))
}

fn recovery_progress(recovery: &Recovery) -> Html {
    let reconnected = recovery.connected_clients.or(recovery.completed_clients);
    html! {
        span.name {
            (badge(Tone::Warning, recovery.status.to_lowercase().replace('_', " ")))
            @if let Some((reconnected, total)) = reconnected.zip(recovery.total_clients) {
                progress value=(reconnected) max=(total) aria-hidden="true" {}
                " " (reconnected) " of " (total) " clients"
            }
            @if let Some(left) = recovery.time_remaining { ", timeout in " (span(left)) }
        }
    }
}
