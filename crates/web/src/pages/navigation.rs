//! The menu at the top of every page.

use maud::{Html, html};

use super::View;
use crate::alerts::severity_name;
use crate::auth::Role;

/// The title of each group, with the path and title of its pages.
const MENU: [(&str, &[(&str, &str)]); 5] = [
    ("Status", &[("/", "Dashboard"), ("/incidents", "Incidents"), ("/alerts", "Alerts")]),
    (
        "Usage",
        &[("/heat", "Heat maps"), ("/jobs", "Users and jobs"), ("/quotas", "Quotas"), ("/data", "Data")],
    ),
    (
        "Systems",
        &[("/servers", "Servers"), ("/storage", "Storage"), ("/hsm", "HSM"), ("/ha", "High availability")],
    ),
    ("History", &[("/logs", "Logs"), ("/events", "Events"), ("/commands", "Commands")]),
    ("Setup", &[("/planned", "Planned work"), ("/configure", "Configure"), ("/accounts", "Accounts")]),
];

/// Renders the menu, without the pages that the user's role may not open.
///
/// The entry Incidents has a badge with the number of open incidents that need attention: those with an alert
/// that is neither acknowledged, muted nor planned. Its color shows their worst severity. Without such
/// incidents, there is no badge.
pub(crate) fn menu(view: &View<'_>) -> Html {
    let needing_attention = view.incidents.open.iter().filter(|incident| incident.alerts.needs_attention());
    // The worst severity sorts first.
    let worst = needing_attention.clone().map(|incident| incident.alerts.severity()).min();

    let current_entry = menu_entry(view.url.path());
    let is_allowed = |path: &str| path != "/accounts" || view.role == Role::Administrator;

    html! {
        nav aria-label="Pages" {
            b { "coordinatool" }
            // On a phone, the style sheet shows only the first group until this box is checked.
            label.button { input type="checkbox"; "Menu" }
            @for (group, pages) in MENU {
                div role="group" aria-label=(group) {
                    small aria-hidden="true" { (group) } " "
                    @for &(path, title) in pages.iter().filter(|(path, _)| is_allowed(path)) {
                        a href=(path) aria-current=[(path == current_entry).then_some("page")] {
                            (title)
                            @if let ("/incidents", Some(worst)) = (path, worst) {
                                " " span.badge.(severity_name(worst)) { (needing_attention.clone().count()) }
                            }
                        } " "
                    }
                }
            }
        }
    }
}

/// Returns the path of the menu entry that a page belongs to.
fn menu_entry(path: &str) -> &str {
    match path {
        "/account" => "/accounts",
        "/alert" => "/alerts",
        "/command" => "/commands",
        "/incident" => "/incidents",
        "/job" | "/user" | "/client" => "/jobs",
        "/requests" => "/hsm",
        "/server" => "/servers",
        _ if path.starts_with("/configure/") => "/configure",
        _ if path.starts_with("/data/") => "/data",
        _ => path,
    }
}
