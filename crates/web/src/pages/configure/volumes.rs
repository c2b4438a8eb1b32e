//! The Volumes tab: the servers' block devices, and which of them are free.

use coordinatool_ha_api::file_system::device::{Surveys, why_not_free};
use coordinatool_ha_api::file_system::status::Listing;
use maud::{Html, html};

use super::{Cluster, draft, incomplete_data_warnings, new_file_system, page_with_tabs, query_time_note};
use crate::collect::Query;
use crate::pages::cell::Cell;
use crate::pages::parts::{badge, get_form, or_dash};
use crate::pages::tone::Tone;
use crate::pages::{Page, View};
use crate::site::volumes::{self, Volume};
use crate::url::Url;

pub(super) const DEVICE_QUERY: Query = Query::Survey { signatures: true };
const COLUMNS: [&str; 6] = ["Serial", "State", "#Size", "Visible on", "Contents", "Target"];

pub(crate) fn queries(_: &Url) -> Vec<Query> {
    vec![DEVICE_QUERY, Query::FileSystems]
}

/// Renders the tab from the manager's replies to `queries`. The servers' devices are not queried again when
/// the page refreshes itself.
pub(crate) fn page(view: &View<'_>) -> Option<Page> {
    page_with_tabs(view, "Configure", |cluster| {
        let surveys: Surveys = view.parsed_reply(&DEVICE_QUERY)?;
        let listing: Listing = view.parsed_reply(&Query::FileSystems)?;

        // Free volumes come first, then the targets by name, then the others.
        let mut volumes = volumes::find(&surveys, &listing.file_systems);
        volumes.sort_by_key(|volume| (!volume.is_free(), volume.target.is_none(), volume.target));
        let free = volumes.iter().filter(|volume| volume.is_free()).count();
        let table = view.table("volumes", "Volumes", &COLUMNS);

        Ok(html! {
            (silent_host_warnings(&surveys))
            section.card #free {
                header {
                    p {
                        (free) " of " (volumes.len()) " volumes are free. "
                        (new_file_system::button(view, cluster))
                    }
                    @if view.role >= draft::REQUIRED_ROLE { (draft_form(cluster, free)) }
                }
            }
            (table.render(&volumes, |volume| search_text(volume), |volume| row(cluster, volume)))
            (query_time_note(view, &DEVICE_QUERY))
        })
    })
}

fn draft_form(cluster: &Cluster<'_>, free_volumes: usize) -> Html {
    let fields = html! {
        label {
            "File system name " input name="name" size="10" maxlength="8" autocapitalize="none" required;
        }
        button disabled[free_volumes == 0] { "Generate draft" }
    };
    get_form(&cluster.page("/configure/draft"), fields)
}

pub(super) fn silent_host_warnings(surveys: &Surveys) -> Html {
    let silent = surveys.hosts.iter().filter_map(|one| Some((&one.host, one.error.as_ref()?)));
    let warnings: Vec<_> = silent
        .map(|(host, why)| {
            format!("cannot query {host}, which may be using volumes that are shown as free: {why}")
        })
        .collect();
    incomplete_data_warnings(&warnings)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum VolumeState {
    Free,
    Target,
    InUse,
    ContainsData,
    NoSerialNumber,
    /// The volume is not free for a reason that no other column shows.
    Unsuitable,
}

impl VolumeState {
    fn of(volume: &Volume<'_>) -> Self {
        if volume.is_free() {
            Self::Free
        } else if volume.target.is_some() {
            Self::Target
        } else if volume.uses().next().is_some() {
            Self::InUse
        } else if volume.signature().is_some() {
            Self::ContainsData
        } else if volume.serial.is_none() {
            Self::NoSerialNumber
        } else {
            Self::Unsuitable
        }
    }

    fn label(self) -> &'static str {
        match self {
            Self::Free => "free",
            Self::Target => "target",
            Self::InUse => "in use",
            Self::ContainsData => "contains data",
            Self::NoSerialNumber => "no serial number",
            Self::Unsuitable => "unsuitable",
        }
    }

    fn tone(self) -> Tone {
        match self {
            Self::Free => Tone::Ok,
            Self::Target | Self::InUse => Tone::Plain,
            Self::ContainsData | Self::NoSerialNumber | Self::Unsuitable => Tone::Warning,
        }
    }
}

fn search_text(volume: &Volume<'_>) -> String {
    let seen = volume
        .seen
        .iter()
        .flat_map(|(host, device)| [host.as_str(), &device.path, device.model.as_deref().unwrap_or("")]);
    let signature = volume.signature().map(ToString::to_string).unwrap_or_default();
    let own = [
        volume.serial.unwrap_or(""),
        VolumeState::of(volume).label(),
        &signature,
        volume.target.map_or("", |(_, name)| name),
    ];
    format!("{} {}", own.join(" "), seen.collect::<Vec<_>>().join(" "))
}

fn row(cluster: &Cluster<'_>, volume: &Volume<'_>) -> Vec<Cell> {
    let device = volume.seen.first().map(|(_, device)| device);
    let model = device.and_then(|device| device.model.as_ref());
    let state = VolumeState::of(volume);
    let target_link = volume.target.map(|(system, name)| {
        html! { a.name href=(cluster.page("/configure/fs").with("name", system)) { (name) } }
    });

    vec![
        Cell::header(html! { (or_dash(volume.serial)) @if let Some(model) = model { div.note { (model) } } }),
        Cell::plain(html! {
            (badge(state.tone(), state.label()))
            @if state == VolumeState::Unsuitable { (or_dash(why_not_free(&volume.seen))) }
        }),
        Cell::size(device.map(|device| device.size as f64)),
        Cell::plain(hosts_by_path(volume)),
        Cell::plain(html! {
            (or_dash(volume.signature().map(ToString::to_string)))
            @for (host, how) in volume.uses() { div.note { (host) ": " (how) } }
        }),
        Cell::plain(or_dash(target_link)),
    ]
}

/// Renders each path of a volume once, with the hosts on which the volume has that path.
fn hosts_by_path(volume: &Volume<'_>) -> Html {
    let mut paths: Vec<(&str, Vec<&str>)> = Vec::new();
    for (host, device) in &volume.seen {
        match paths.iter_mut().find(|(path, _)| *path == device.path) {
            Some((_, hosts)) => hosts.push(host.as_str()),
            None => paths.push((&device.path, vec![host.as_str()])),
        }
    }
    html! { @for (path, hosts) in paths { div { (hosts.join(", ")) " " div.note.name { (path) } } } }
}
