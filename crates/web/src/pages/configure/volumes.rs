//! The block devices of the servers, and which of them are free.

use coordinatool_ha_model::file_system::device::Surveys;
use coordinatool_ha_model::file_system::draft::why_not;
use coordinatool_ha_model::file_system::status::Listing;
use maud::{Markup, html};

use super::{Cluster, as_of, draft, gaps, tabbed};
use crate::address::Address;
use crate::collect::Question;
use crate::pages::parts::{ask, badge, or_dash};
use crate::pages::{Page, View};
use crate::site::volumes::{self, Volume};
use crate::units::bytes;

const SURVEY: Question = Question::Survey { signatures: true };
/// The state of a volume whose row does not show why it is not free.
const UNFIT: &str = "unfit";
const COLUMNS: [&str; 6] = ["Serial", "State", "#Size", "Seen by", "On it", "Target"];

pub fn questions(_: &Address) -> Vec<Question> {
    vec![SURVEY, Question::FileSystems]
}

pub fn page(view: &View<'_>) -> Option<Page> {
    tabbed(view, "Configure", |cluster| {
        let (surveys, listing): (Surveys, Listing) =
            (view.answer(&SURVEY)?, view.answer(&Question::FileSystems)?);
        let mut volumes = volumes::find(&surveys, &listing.file_systems);
        volumes.sort_by_key(|volume| (!volume.is_free(), volume.target.is_none(), volume.target));
        let free = volumes.iter().filter(|volume| volume.is_free()).count();
        let silent = surveys.hosts.iter().filter_map(|one| Some((&one.host, one.error.as_ref()?)));
        let silences: Vec<_> =
            silent.map(|(host, why)| format!("{host} may use what looks free: {why}")).collect();
        Ok(html! {
            (gaps(&silences))
            section.card #free {
                header {
                    p { (free) " of " (volumes.len()) " volumes are free." }
                    @if view.role >= draft::NEEDS {
                        (ask(&cluster.page("/configure/draft"), html! {
                            label { "File system " input name="name" size="10" maxlength="8" autocapitalize="none" required; }
                            button disabled[free == 0] { "Show a draft" }
                        }))
                    }
                }
            }
            (view.table("Volumes", &COLUMNS).of(&volumes, |volume| text(volume), |volume| row(cluster, volume)))
            (as_of(view, &SURVEY))
        })
    })
}

/// Its tone and its word.
fn state(volume: &Volume<'_>) -> (&'static str, &'static str) {
    match volume {
        _ if volume.is_free() => ("well", "free"),
        Volume { target: Some(_), .. } => ("plain", "target"),
        _ if volume.uses().next().is_some() => ("plain", "in use"),
        _ if volume.signature().is_some() => ("warning", "holds data"),
        Volume { serial: None, .. } => ("warning", "no serial"),
        _ => ("warning", UNFIT),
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
        td { (badge(tone, word)) @if word == UNFIT { (or_dash(why_not(&volume.seen))) } }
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
