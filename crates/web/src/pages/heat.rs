//! The Heat maps page. It makes a slow OST easy to spot, and each row links to its target.

use coordinatool_ha_model::status::{GroupStatus, Phase, Status};
use maud::{Markup, html};

use super::parts::choice;
use super::{Page, View};
use crate::address::Address;
use crate::charts::heat::{Columns, Map};
use crate::natural_order::NaturalKey;
use crate::site::manager::hosts;
use crate::time::RANGE_PARAMETERS;

const MAPS: [(&str, &str); 8] = [
    ("latency", "OST latency"),
    ("bandwidth", "OST throughput"),
    ("requests", "OST requests"),
    ("space", "OST space used"),
    ("operations", "MDT requests"),
    ("mdt_latency", "MDT latency"),
    ("each_operation", "MDT operations by type"),
    ("placement", "Group placement"),
];

pub fn page(view: &View<'_>) -> Option<Page> {
    let metric = Some(view.address.get("figure")).filter(|metric| !metric.is_empty()).unwrap_or(MAPS[0].0);
    let chart = if metric == "each_operation" { "matrix" } else { "heat" };
    let maps = MAPS.into_iter().filter(|(name, _)| *name != "placement" || !view.site.managers.is_empty());
    let content = html! {
        div.row { (choice(view.address, "figure", metric, maps)) }
        @if metric == "placement" {
            @for (_, status) in view.site.clusters() {
                (placement(status, &Address::new("/ha").with_parameters_from(RANGE_PARAMETERS, view.address)))
            }
        } @else {
            div.row { (view.file_system_choice()) (view.range_choice()) }
            (view.load_in_range(view.address.get("only")))
            (view.widget(&view.address.with("figure", metric).with("chart", chart).with("by", "target")))
        }
    };
    Some(Page::new("Heat maps", content))
}

/// Renders the placement of resource groups, with one row per group and one column per host.
fn placement(status: &Status, page: &Address) -> Markup {
    let levels = [
        ([0, 140, 110], "running on home host"),
        ([240, 180, 40], "running on failover host"),
        ([200, 40, 50], "not running"),
        ([150, 160, 172], "allowed host"),
    ]
    .map(|(color, meaning)| (color, meaning.to_owned()));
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
    let mut names: Vec<_> = status.hosts.iter().map(|host| host.id.as_str()).collect();
    names.sort_by_cached_key(|name| NaturalKey::of(name));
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
                rows: &rows, columns: Columns::Names(&names), levels: &levels, link: (page, "groups")
            })
        }
    }
}
