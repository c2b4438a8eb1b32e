//! The Configure pages, which show the layout of a manager's file systems and offer the actions that change
//! it.

pub mod draft;
pub mod file_systems;
pub mod new_file_system;
pub mod parameters;
pub mod servers;
pub mod volumes;

use coordinatool_ha_model::status::Status;
use maud::{Markup, html};

use super::parts::{badge, choice, query_error, stale_warning};
use super::{Page, View};
use crate::address::Address;
use crate::collect::Query;
use crate::time::format_time;

const TABS: [(&str, &str); 4] = [
    ("/configure", "File systems"),
    ("/configure/mgts", "MGTs"),
    ("/configure/volumes", "Volumes"),
    ("/configure/servers", "Servers"),
];

/// The cluster that a Configure page shows.
struct Cluster<'a> {
    /// The address of the cluster's manager.
    at: &'a str,
    status: &'a Status,
}

impl Cluster<'_> {
    /// Returns the URL of another page for the same cluster.
    fn page(&self, path: &str) -> Address {
        Address::new(path).with("at", self.at)
    }
}

/// Renders a page with the Configure tabs. `content` returns an error message if a manager query failed.
fn tabbed(
    view: &View<'_>,
    title: &str,
    content: impl FnOnce(&Cluster<'_>) -> Result<Markup, String>,
) -> Option<Page> {
    if view.site.managers.is_empty() {
        let advice = html! {
            p.card { "Configuring file systems requires an HA manager. To add one, put this line in web.conf: " code { "ha: HOST" } }
        };
        return Some(Page::new(title, advice));
    }
    let (at, manager) = view.site.manager(view.address)?;
    let clusters = view.site.managers.iter().map(|(at, manager)| {
        (at.as_str(), manager.status.as_ref().map_or(at.as_str(), |status| &status.cluster))
    });
    let tab = TABS.into_iter().map(|(path, _)| path).find(|path| *path == view.address.path());
    let status =
        manager.status.as_ref().ok_or_else(|| format!("the HA manager at {at} has not responded yet"));
    let content = html! {
        div.row {
            p.choice {
                @for (path, title) in TABS {
                    a href=(Address::new(path).with("at", at)) aria-current=[(tab == Some(path)).then_some("true")] {
                        @if tab == Some(path) { b { (title) } } @else { (title) }
                    } " "
                }
            }
            @if view.site.managers.len() > 1 { (choice(&Address::new(tab.unwrap_or(TABS[0].0)), "at", at, clusters)) }
        }
        (stale_warning(&manager.contact))
        (status.and_then(|status| content(&Cluster { at, status })).unwrap_or_else(|why| query_error(view, &why)))
    };
    Some(Page::new(title, content))
}

/// Renders warnings that explain why the page's data may be incomplete.
fn incomplete_data_warnings(warnings: &[String]) -> Markup {
    html! {
        @if !warnings.is_empty() {
            ul.card.alerts { @for warning in warnings { li { (badge("warning", "incomplete")) (warning) } } }
        }
    }
}

/// Renders the time of a reply that is not refreshed automatically, with a refresh button.
fn query_time_note(view: &View<'_>, query: &Query) -> Markup {
    html! {
        @if let Some(reply) = view.reply(query) {
            p.note { "The servers were last queried at " (format_time(reply.at)) ". " a.button href=(view.address) { "Refresh" } }
        }
    }
}
