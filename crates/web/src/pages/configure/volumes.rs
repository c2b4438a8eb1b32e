//! The Volumes tab: the servers' block devices, and which of them are free.

use coordinatool_ha_model::file_system::device::Surveys;
use coordinatool_ha_model::file_system::draft::why_not;
use coordinatool_ha_model::file_system::status::Listing;
use maud::{Markup, html};

use super::{Cluster, draft, incomplete_data_warnings, new_file_system, query_time_note, tabbed};
use crate::address::Address;
use crate::collect::Query;
use crate::pages::parts::{badge, get_form, or_dash};
use crate::pages::{Page, View};
use crate::site::volumes::{self, Volume};
use crate::units::bytes;

pub(super) const SURVEY: Query = Query::Survey { signatures: true };
/// The state of a volume that is not free for a reason that no other column shows. The reason is printed next
/// to it.
const UNSUITABLE: &str = "unsuitable";
const COLUMNS: [&str; 6] = ["Serial", "State", "#Size", "Visible on", "Contents", "Target"];

pub fn queries(_: &Address) -> Vec<Query> {
    vec![SURVEY, Query::FileSystems]
}

pub fn page(view: &View<'_>) -> Option<Page> {
    tabbed(view, "Configure", |cluster| {
        let (surveys, listing): (Surveys, Listing) =
            (view.parsed_reply(&SURVEY)?, view.parsed_reply(&Query::FileSystems)?);
        let mut volumes = volumes::find(&surveys, &listing.file_systems);
        volumes.sort_by_key(|volume| (!volume.is_free(), volume.target.is_none(), volume.target));
        let free = volumes.iter().filter(|volume| volume.is_free()).count();
        Ok(html! {
            (silent_host_warnings(&surveys))
            section.card #free {
                header {
                    p { (free) " of " (volumes.len()) " volumes are free. " (new_file_system::button(view, cluster)) }
                    @if view.role >= draft::REQUIRED_ROLE {
                        (get_form(&cluster.page("/configure/draft"), html! {
                            label { "File system name " input name="name" size="10" maxlength="8" autocapitalize="none" required; }
                            button disabled[free == 0] { "Generate draft" }
                        }))
                    }
                }
            }
            (view.table("Volumes", &COLUMNS).of(&volumes, |volume| text(volume), |volume| row(cluster, volume)))
            (query_time_note(view, &SURVEY))
        })
    })
}

pub(super) fn silent_host_warnings(surveys: &Surveys) -> Markup {
    let silent = surveys.hosts.iter().filter_map(|one| Some((&one.host, one.error.as_ref()?)));
    let silences: Vec<_> = silent
        .map(|(host, why)| {
            format!("cannot query {host}, which may be using volumes that are shown as free: {why}")
        })
        .collect();
    incomplete_data_warnings(&silences)
}

/// Returns the badge tone and label for a volume's state.
fn state(volume: &Volume<'_>) -> (&'static str, &'static str) {
    match volume {
        _ if volume.is_free() => ("ok", "free"),
        Volume { target: Some(_), .. } => ("plain", "target"),
        _ if volume.uses().next().is_some() => ("plain", "in use"),
        _ if volume.signature().is_some() => ("warning", "contains data"),
        Volume { serial: None, .. } => ("warning", "no serial number"),
        _ => ("warning", UNSUITABLE),
    }
}

fn text(volume: &Volume<'_>) -> String {
    let seen = volume
        .seen
        .iter()
        .flat_map(|(host, device)| [host.as_str(), &device.path, device.model.as_deref().unwrap_or("")]);
    let signature = volume.signature().map(ToString::to_string).unwrap_or_default();
    let own = [
        volume.serial.unwrap_or(""),
        state(volume).1,
        &signature,
        volume.target.map_or("", |(_, name)| name),
    ];
    format!("{} {}", own.join(" "), seen.collect::<Vec<_>>().join(" "))
}

fn row(cluster: &Cluster<'_>, volume: &Volume<'_>) -> Markup {
    let first = volume.seen.first().map(|(_, device)| device);
    let (tone, word) = state(volume);
    let mut paths: Vec<(&str, Vec<&str>)> = Vec::new();
    for (host, device) in &volume.seen {
        match paths.iter_mut().find(|(path, _)| *path == device.path) {
            Some((_, hosts)) => hosts.push(host.as_str()),
            None => paths.push((&device.path, vec![host.as_str()])),
        }
    }
    html! {
        th { (or_dash(volume.serial)) @if let Some(model) = first.and_then(|device| device.model.as_ref()) { div.note { (model) } } }
        td { (badge(tone, word)) @if word == UNSUITABLE { (or_dash(why_not(&volume.seen))) } }
        td.number { (or_dash(first.map(|device| bytes(device.size as f64)))) }
        td { @for (path, hosts) in paths { div { (hosts.join(", ")) " " div.note.name { (path) } } } }
        td {
            (or_dash(volume.signature().map(ToString::to_string)))
            @for (host, how) in volume.uses() { div.note { (host) ": " (how) } }
        }
        td {
            (or_dash(volume.target.map(|(system, name)| html! {
                a.name href=(cluster.page("/configure/fs").with("name", system)) { (name) }
            })))
        }
    }
}
