//! The Servers tab: a manager's servers, and the actions that shut down and start the whole site.

use std::collections::HashMap;

use coordinatool_ha_model::file_system::device::Surveys;
use coordinatool_ha_model::file_system::status::Listing;
use coordinatool_ha_model::status::HostState;
use maud::html;

use super::{query_time_note, tabbed};
use crate::actions::Scope;
use crate::address::Address;
use crate::collect::Query;
use crate::natural_order::NaturalKey;
use crate::pages::parts::{link, list, or_dash};
use crate::pages::{Page, View, ha};

const SURVEY: Query = Query::Survey { signatures: false };
const COLUMNS: [&str; 8] = ["Server", "State", "NIDs", "Lustre", "Agent", "Fencing", "Targets", ""];

pub fn queries(_: &Address) -> Vec<Query> {
    vec![SURVEY, Query::FileSystems]
}

pub fn page(view: &View<'_>) -> Option<Page> {
    tabbed(view, "Configure", |cluster| {
        let (surveys, listing): (Surveys, Listing) =
            (view.parsed_reply(&SURVEY)?, view.parsed_reply(&Query::FileSystems)?);
        let mut mounted: HashMap<_, Vec<&str>> = HashMap::new();
        for target in listing.file_systems.iter().flat_map(|system| &system.targets) {
            mounted.entry(target.location.as_ref()).or_default().push(&target.name);
        }
        let mut hosts: Vec<_> = cluster.status.hosts.iter().collect();
        hosts.sort_by_cached_key(|host| NaturalKey::of(host.id.as_str()));
        let rows = hosts.iter().map(|&host| {
            let reported = surveys.hosts.iter().find(|reported| reported.host == host.id);
            (host, reported, mounted.remove(&Some(&host.id)).unwrap_or_default())
        });
        let table = view.table("Servers", &COLUMNS).of(
            rows,
            |(host, reported, targets)| {
                let nids = reported.and_then(|reported| reported.survey.as_ref()).map(|survey| survey.nids.join(" "));
                format!("{} {} {}", host.id, nids.unwrap_or_default(), targets.join(" "))
            },
            |(host, reported, targets)| {
                let survey = reported.and_then(|reported| reported.survey.as_ref());
                let error = reported.and_then(|reported| reported.error.as_ref()).filter(|_| host.state == HostState::Connected);
                html! {
                    th { (link("/server", host.id.as_str())) }
                    td { (ha::host_state(host)) @if let Some(error) = error { div.note { (error) } } }
                    td { (list(survey.iter().flat_map(|survey| &survey.nids))) }
                    td { (or_dash(survey.and_then(|survey| survey.version.as_ref()))) }
                    td { (or_dash(host.agent_version.as_ref())) }
                    td { (host.fencing) }
                    td { (list(targets.iter().map(|name| html! { span.name { (name) } }))) }
                    td.actions { (view.action_buttons(cluster.at, Scope::Host, host.id.as_str(), &["maintenance", "power"])) }
                }
            },
        );
        let connected = hosts.iter().filter(|host| host.state == HostState::Connected).count();
        Ok(html! {
            section.card #site {
                header {
                    p { (connected) " of " (hosts.len()) " servers in cluster " (cluster.status.cluster) " are connected." }
                    div { (view.action_buttons(cluster.at, Scope::Site, &cluster.status.cluster, &["shutdown", "start"])) }
                }
            }
            (table)
            (query_time_note(view, &SURVEY))
        })
    })
}
