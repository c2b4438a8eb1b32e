//! Heat-maps: a slow OST is seen at once, and a click leads to its page.

use coordinatool_ha_model::status::{GroupStatus, Phase, Status};
use maud::{Markup, html};

use super::parts::choice;
use super::{Page, View};
use crate::address::Address;
use crate::charts::heat::{Columns, Map};
use crate::site::manager::hosts;

const MAPS: [(&str, &str); 8] = [
    ("latency", "OST latency"),
    ("bandwidth", "OST bandwidth"),
    ("requests", "OST requests"),
    ("space", "OST fullness"),
    ("operations", "MDT requests"),
    ("mdt_latency", "MDT latency"),
    ("each_operation", "MDT × operation"),
    ("placement", "Host × group"),
];

pub fn page(view: &View<'_>) -> Option<Page> {
    let figure = Some(view.address.get("figure")).filter(|figure| !figure.is_empty()).unwrap_or(MAPS[0].0);
    let chart = if figure == "each_operation" { "matrix" } else { "heat" };
    let maps = MAPS.into_iter().filter(|(name, _)| *name != "placement" || !view.site.managers.is_empty());
    let content = html! {
        div.row { (choice(view.address, "figure", figure, maps)) }
        @if figure == "placement" {
            @for (_, status) in view.site.clusters() {
                (placement(status))
            }
        } @else {
            div.row { (view.file_system_choice()) (view.range_choice()) }
            (view.widget(&view.address.with("figure", figure).with("chart", chart).with("by", "target")))
        }
    };
    Some(Page::new("Heat-maps", content))
}

/// A row for each resource group, a column for each host.
fn placement(status: &Status) -> Markup {
    let levels = [
        ([0, 140, 110], "runs at home"),
        ([240, 180, 40], "runs away from home"),
        ([200, 40, 50], "does not run"),
        ([150, 160, 172], "may run here"),
    ]
    .map(|(colour, meaning)| (colour, meaning.to_owned()));
    let level = |group: &GroupStatus, host: &str| match group.location.as_ref().unwrap_or(&group.home) {
        place if place.as_str() != host => {
            if hosts(group).any(|known| known == host) {
                3
            } else {
                4
            }
        }
        _ if group.phase != Phase::Running => 2,
        place => u8::from(*place != group.home),
    };
    let names: Vec<_> = status.hosts.iter().map(|host| host.id.as_str()).collect();
    let rows: Vec<_> = status
        .groups
        .iter()
        .map(|group| (group.id.as_str(), names.iter().map(|host| level(group, host)).collect()))
        .collect();
    html! {
        section.card {
            h2 { (status.cluster) }
            p.note.row {
                @for ([red, green, blue], meaning) in &levels {
                    span {
                        svg width="10" height="10" {
                            rect width="10" height="10" fill=(format!("rgb({red},{green},{blue})")) {}
                        }
                        " " (meaning) " "
                    }
                }
            }
            (Map {
                rows: &rows, columns: Columns::Names(&names), levels: &levels, link: (&Address::new("/ha"), "groups")
            })
        }
    }
}
