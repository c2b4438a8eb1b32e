//! The Servers tab: a manager's servers, and the actions that shut down and start the whole site.

use std::collections::HashMap;

use coordinatool_ha_api::file_system::device::{HostSurvey, Surveys};
use coordinatool_ha_api::file_system::status::Listing;
use coordinatool_ha_api::status::{HostState, HostStatus};
use maud::html;

use super::{Cluster, page_with_tabs, query_time_note};
use crate::actions::ActionScope;
use crate::collect::Query;
use crate::natural_order::NaturalKey;
use crate::pages::cell::Cell;
use crate::pages::parts::{link, list, or_dash};
use crate::pages::{Page, View, ha};
use crate::url::Url;

const DEVICE_QUERY: Query = Query::Survey { signatures: false };
const COLUMNS: [&str; 8] = ["Server", "State", "NIDs", "Lustre", "Agent", "Fencing", "Targets", ""];

pub(crate) fn queries(_: &Url) -> Vec<Query> {
    vec![DEVICE_QUERY, Query::FileSystems]
}

pub(crate) fn page(view: &View<'_>) -> Option<Page> {
    page_with_tabs(view, "Configure", |cluster| {
        let surveys: Surveys = view.parsed_reply(&DEVICE_QUERY)?;
        let listing: Listing = view.parsed_reply(&Query::FileSystems)?;
        let rows = server_rows(cluster, &surveys, &listing);
        let table = view.table("servers", "Servers", &COLUMNS);

        let hosts = &cluster.status.hosts;
        let connected = hosts.iter().filter(|host| host.state == HostState::Connected).count();
        let name = &cluster.status.cluster;
        let buttons =
            view.action_buttons(cluster.manager_address, ActionScope::Site, name, &["shutdown", "start"]);
        Ok(html! {
            section.card #site {
                header {
                    p { (connected) " of " (hosts.len()) " servers in cluster " (name) " are connected." }
                    div { (buttons) }
                }
            }
            (table.render(rows, ServerRow::search_text, |row| row.cells(view, cluster)))
            (query_time_note(view, &DEVICE_QUERY))
        })
    })
}

struct ServerRow<'a> {
    host: &'a HostStatus,
    /// The result of querying the server's agent.
    agent_reply: Option<&'a HostSurvey>,
    mounted_targets: Vec<&'a str>,
}

fn server_rows<'a>(cluster: &Cluster<'a>, surveys: &'a Surveys, listing: &'a Listing) -> Vec<ServerRow<'a>> {
    let mut targets_by_host: HashMap<_, Vec<&str>> = HashMap::new();
    for target in listing.file_systems.iter().flat_map(|system| &system.targets) {
        if let Some(host) = &target.location {
            targets_by_host.entry(host).or_default().push(&target.name);
        }
    }

    let mut rows = Vec::new();
    for host in &cluster.status.hosts {
        rows.push(ServerRow {
            host,
            agent_reply: surveys.hosts.iter().find(|agent_reply| agent_reply.host == host.id),
            mounted_targets: targets_by_host.remove(&host.id).unwrap_or_default(),
        });
    }
    rows.sort_by_cached_key(|row| NaturalKey::of(row.host.id.as_str()));
    rows
}

impl ServerRow<'_> {
    fn search_text(&self) -> String {
        let survey = self.agent_reply.and_then(|agent_reply| agent_reply.survey.as_ref());
        let nids = survey.map(|survey| survey.nids.join(" ")).unwrap_or_default();
        format!("{} {nids} {}", self.host.id, self.mounted_targets.join(" "))
    }

    /// Returns the cells for `COLUMNS`. The NIDs and the Lustre version come from the query of the server's
    /// agent, and are missing if that has failed.
    fn cells(&self, view: &View<'_>, cluster: &Cluster<'_>) -> Vec<Cell> {
        let host = self.host;
        let name = host.id.as_str();
        let survey = self.agent_reply.and_then(|agent_reply| agent_reply.survey.as_ref());
        // Show the error of the query only for a connected host. For any other host, the state already
        // explains the failure.
        let error = match self.agent_reply {
            Some(agent_reply) if host.state == HostState::Connected => agent_reply.error.as_ref(),
            _ => None,
        };

        vec![
            Cell::header(link("/server", name)),
            Cell::plain(
                html! { (ha::host_state(view, host)) @if let Some(error) = error { div.note { (error) } } },
            ),
            Cell::plain(list(survey.iter().flat_map(|survey| &survey.nids))),
            Cell::plain(or_dash(survey.and_then(|survey| survey.version.as_ref()))),
            Cell::plain(or_dash(host.agent_version.as_ref())),
            Cell::plain(&host.fencing),
            Cell::plain(list(self.mounted_targets.iter().map(|target| html! { span.name { (target) } }))),
            Cell::actions(view.action_buttons(
                cluster.manager_address,
                ActionScope::Host,
                name,
                &["maintenance", "power"],
            )),
        ]
    }
}
