//! The Configure pages, which show the layout of a manager's file systems and offer the actions that change
//! it.

pub(crate) mod draft;
pub(crate) mod file_systems;
pub(crate) mod new_file_system;
pub(crate) mod parameters;
pub(crate) mod servers;
pub(crate) mod volumes;

use coordinatool_ha_api::detailed_status::DetailedStatus;
use maud::{Html, html};

use super::parts::{badge, query_error, selector_links, stale_warning};
use super::{Page, View};
use crate::collect::{Query, QueryError};
use crate::pages::tone::Tone;
use crate::time::format_time;
use crate::url::Url;

const TABS: [(&str, &str); 4] = [
    ("/configure", "File systems"),
    ("/configure/mgts", "MGTs"),
    ("/configure/volumes", "Volumes"),
    ("/configure/servers", "Servers"),
];

/// The cluster that a Configure page shows.
struct Cluster<'a> {
    manager_address: &'a str,
    status: &'a DetailedStatus,
}

impl Cluster<'_> {
    /// Returns the URL of another page for the same cluster.
    fn page(&self, path: &str) -> Url {
        Url::new(path).with("at", self.manager_address)
    }
}

/// The reason why a Configure page has no content.
#[derive(Debug, thiserror::Error)]
enum PageError {
    #[error("the HA manager at {address} has not responded yet")]
    NoStatus { address: String },
    #[error(transparent)]
    Query(#[from] QueryError),
    /// The reason, followed by the warnings of the listing, which may explain why the file system is missing.
    #[error("{}", .reasons.join("; "))]
    UnknownFileSystem { reasons: Vec<String> },
    #[error("the parameter {name} is not in the parameter catalog and is not set for {file_system}")]
    UnknownParameter { name: String, file_system: String },
}

/// Renders a page with the Configure tabs, for the cluster that the URL selects.
///
/// `content` runs only if the manager has sent a status, and its error is shown below the tabs. Returns
/// `None` if the URL names an unknown manager.
fn page_with_tabs(
    view: &View<'_>,
    title: &str,
    content: impl FnOnce(&Cluster<'_>) -> Result<Html, PageError>,
) -> Option<Page> {
    if view.site.managers.is_empty() {
        let advice = html! {
            p.card {
                "Configuring file systems requires an HA manager. To add one, put this line in web.conf: "
                code { "ha: HOST" }
            }
        };
        return Some(Page::new(title, advice));
    }

    let (address, manager) = view.site.manager(view.url)?;
    let content = match &manager.status {
        Some(status) => content(&Cluster { manager_address: address, status }),
        None => Err(PageError::NoStatus { address: address.to_owned() }),
    };

    let page = html! {
        div.row { (tabs(view, address)) @if view.site.managers.len() > 1 { (cluster_choice(view, address)) } }
        (stale_warning(&manager.connection))
        (content.unwrap_or_else(|error| query_error(view, &error)))
    };
    Some(Page::new(title, page))
}

fn tabs(view: &View<'_>, address: &str) -> Html {
    html! {
        p.choice {
            @for (path, title) in TABS {
                @let is_current = path == view.url.path();
                a href=(Url::new(path).with("at", address)) aria-current=[is_current.then_some("true")] {
                    @if is_current { b { (title) } } @else { (title) }
                } " "
            }
        }
    }
}

/// Renders links to the same tab of each cluster. A page that is not a tab links to the first tab.
fn cluster_choice(view: &View<'_>, chosen: &str) -> Html {
    let (tab, _) = TABS.into_iter().find(|(path, _)| *path == view.url.path()).unwrap_or(TABS[0]);
    let clusters = view.site.managers.iter().map(|(address, manager)| {
        (address.as_str(), manager.status.as_ref().map_or(address.as_str(), |status| &status.cluster))
    });
    selector_links(&Url::new(tab), "at", chosen, clusters)
}

/// Renders warnings that explain why the page's data may be incomplete.
fn incomplete_data_warnings(warnings: &[String]) -> Html {
    html! {
        @if !warnings.is_empty() {
            ul.card.alerts { @for warning in warnings { li { (badge(Tone::Warning, "incomplete")) (warning) } } }
        }
    }
}

/// Renders the time of a reply that is not refreshed automatically, with a refresh button.
fn query_time_note(view: &View<'_>, query: &Query) -> Html {
    html! {
        @if let Some(reply) = view.reply(query) {
            p.note {
                "The servers were last queried at " (format_time(reply.at)) ". " a.button href=(view.url) {
                    "Refresh"
                }
            }
        }
    }
}
