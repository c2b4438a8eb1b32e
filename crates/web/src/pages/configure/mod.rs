//! Configure: what the file systems of a manager are made of, and the orders that change them.

pub mod draft;
pub mod file_systems;
pub mod parameters;
pub mod servers;
pub mod volumes;

use coordinatool_ha_model::status::Status;
use maud::{Markup, html};

use super::parts::{badge, choice, out_of_date, unanswered};
use super::{Page, View};
use crate::address::Address;
use crate::collect::Question;
use crate::time::moment;

const TABS: [(&str, &str); 4] = [
    ("/configure", "File systems"),
    ("/configure/mgts", "MGTs"),
    ("/configure/volumes", "Volumes"),
    ("/configure/servers", "Servers"),
];

/// The cluster that a page is about.
struct Cluster<'a> {
    /// The address of its manager.
    at: &'a str,
    status: &'a Status,
}

impl Cluster<'_> {
    /// Another page about it.
    fn page(&self, path: &str) -> Address {
        Address::new(path).with("at", self.at)
    }
}

/// A page below the tabs. `content` fails with the reason for which the manager has given no answer.
fn tabbed(
    view: &View<'_>,
    title: &str,
    content: impl FnOnce(&Cluster<'_>) -> Result<Markup, String>,
) -> Option<Page> {
    if view.site.managers.is_empty() {
        let advice = html! {
            p.card { "File systems are configured through a manager, and web.conf names none: " code { "ha: HOST" } }
        };
        return Some(Page::new(title, advice));
    }
    let (at, manager) = view.site.manager(view.address)?;
    let clusters = view.site.managers.iter().map(|(at, manager)| {
        (at.as_str(), manager.status.as_ref().map_or(at.as_str(), |status| &status.cluster))
    });
    let tab = TABS.into_iter().map(|(path, _)| path).find(|path| *path == view.address.path());
    let status = manager.status.as_ref().ok_or_else(|| format!("{at} has not answered yet"));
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
        (out_of_date(&manager.contact))
        (status.and_then(|status| content(&Cluster { at, status })).unwrap_or_else(|why| unanswered(view, &why)))
    };
    Some(Page::new(title, content))
}

/// Why what a page shows may not be all.
fn gaps(warnings: &[String]) -> Markup {
    html! {
        @if !warnings.is_empty() {
            ul.card.alerts { @for warning in warnings { li { (badge("warning", "incomplete")) (warning) } } }
        }
    }
}

/// Says how old an answer is that does not stay live.
fn as_of(view: &View<'_>, question: &Question) -> Markup {
    html! {
        @if let Some(reply) = view.reply(question) {
            p.note { "The servers were asked at " (moment(reply.at)) ". " a.button href=(view.address) { "Ask again" } }
        }
    }
}
