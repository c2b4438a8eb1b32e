//! The Heat maps page. It makes a slow OST easy to spot, and each row links to its target.

use coordinatool_ha_api::detailed_status::DetailedStatus;
use coordinatool_ha_api::status::{GroupStatus, Phase};
use maud::{Html, html};

use super::parts::selector_links;
use super::{Page, View};
use crate::charts::heat::{Columns, HeatMap, Level};
use crate::natural_order::NaturalKey;
use crate::site::manager::hosts;
use crate::time::RANGE_PARAMETERS;
use crate::url::Url;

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

pub(crate) fn page(view: &View<'_>) -> Option<Page> {
    let metric = view.url.get_or("figure", MAPS[0].0);
    let chart = if metric == "each_operation" { "matrix" } else { "heat" };
    let maps = MAPS.into_iter().filter(|(name, _)| *name != "placement" || !view.site.managers.is_empty());
    let content = html! {
        div.row { (selector_links(view.url, "figure", metric, maps)) }
        @if metric == "placement" {
            @for (_, status) in view.site.clusters() {
                (placement(status, &Url::new("/ha").with_parameters_from(RANGE_PARAMETERS, view.url)))
            }
        } @else {
            div.row { (view.file_system_choice()) (view.range_choice()) }
            (view.causes_of_load(view.url.get("only")))
            (view.widget(&view.url.with("figure", metric).with("chart", chart).with("by", "target")))
        }
    };
    Some(Page::new("Heat maps", content))
}

/// The relation of a resource group to a host. Its number is the index in [`PLACEMENT_LEVELS`].
#[derive(Debug, Clone, Copy)]
enum Placement {
    RunningAtHome,
    RunningOnFailoverHost,
    NotRunning,
    Allowed,
    /// This variant has no entry in `PLACEMENT_LEVELS`, so its cell is transparent.
    NotAllowed,
}

const PLACEMENT_LEVELS: [([u8; 3], &str); 4] = [
    ([0, 140, 110], "running on home host"),
    ([240, 180, 40], "running on failover host"),
    ([200, 40, 50], "not running"),
    ([150, 160, 172], "allowed host"),
];

impl Placement {
    /// A group without a location is shown on its home host.
    fn of(group: &GroupStatus, host: &str) -> Self {
        let location = group.location.as_ref().unwrap_or(&group.home);
        if location.as_str() != host {
            if hosts(group).any(|allowed| allowed == host) { Self::Allowed } else { Self::NotAllowed }
        } else if group.phase != Phase::Running {
            Self::NotRunning
        } else if *location == group.home {
            Self::RunningAtHome
        } else {
            Self::RunningOnFailoverHost
        }
    }
}

/// Renders the placement of resource groups, with one row per group and one column per host.
fn placement(status: &DetailedStatus, page: &Url) -> Html {
    let mut hosts: Vec<_> = status.hosts.iter().map(|host| host.id.as_str()).collect();
    hosts.sort_by_cached_key(|name| NaturalKey::of(name));

    let mut rows = Vec::new();
    for group in &status.groups {
        let cells = hosts.iter().map(|host| Placement::of(group, host) as u8);
        rows.push((group.id.as_str(), cells.collect()));
    }

    let levels = PLACEMENT_LEVELS.map(|(color, meaning)| (color, meaning.to_owned()));
    let map = HeatMap {
        rows: &rows,
        columns: Columns::Names(&hosts),
        levels: &levels,
        row_page: page,
        row_parameter: "groups",
    };
    html! { section.card { h2 { (status.cluster) } (legend(&levels)) (map) } }
}

fn legend(levels: &[Level]) -> Html {
    html! {
        p.note.row {
            @for ([red, green, blue], meaning) in levels {
                span {
                    svg width="10" height="10" {
                        rect width="10" height="10" fill=(format!("rgb({red},{green},{blue})")) {}
                    }
                    " " (meaning) " "
                }
            }
        }
    }
}
