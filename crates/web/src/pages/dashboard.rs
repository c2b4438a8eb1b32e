//! The start page: the most urgent incidents, one line per file system, and the widgets of a dashboard.

use std::collections::BTreeMap;

use coordinatool_web_api::FileSystemHealth;
use maud::{Html, html};

use super::file_system::{space, sum};
use super::parts::{badge, fact, link, post_form, selector_links};
use super::tone::Tone;
use super::{Page, View, data, incidents, planned};
use crate::alerts::recurring_errors::{self, RecurringErrors};
use crate::alerts::{Severity, abbreviated_list};
use crate::auth::{Role, User};
use crate::metrics::ObjectKind;
use crate::site::Site;
use crate::site::checks::{Check, CheckState};
use crate::site::slowdowns::Slowdown;
use crate::site::target::Target;
use crate::time::time_of_day;
use crate::units::duration;
use crate::url::Url;
use crate::verdict;
use crate::widget::Widget;

pub(crate) fn page(view: &View<'_>) -> Option<Page> {
    let name = view.url.get_or("dashboard", &view.dashboards.default);
    let widgets = view.dashboards.all.get(name)?.iter().map(|widget| Url::new(widget));
    let all_dashboards = view.dashboards.all.keys().map(|name| (name.as_str(), name.as_str()));

    let content = html! {
        (incidents::most_urgent(view))
        (planned::in_progress(view))
        (file_systems(view))
        div.row {
            (view.range_choice())
            div.row.end {
                (selector_links(view.url, "dashboard", name, all_dashboards))
                a.button href="/widget" { "New widget" } " "
                @if view.role >= Role::Operator { a.button href=(Url::of("/dashboard", name)) { "Edit" } }
            }
        }
        (view.causes_of_load(""))
        div.grid {
            @for widget in widgets.filter(|widget| !is_hidden(view, widget)) { (view.widget(&widget)) }
        }
    };
    Some(Page::new("Dashboard", content))
}

/// Returns whether a widget is hidden. HSM widgets are hidden if the site has no HSM daemon, because the
/// default dashboard contains such a widget.
fn is_hidden(view: &View<'_>, widget: &Url) -> bool {
    view.site.daemons.is_empty()
        && Widget::from_url(widget).is_ok_and(|widget| widget.metrics.kind == ObjectKind::Hsm)
}

fn file_systems(view: &View<'_>) -> Html {
    let file_systems = view.site.file_systems();
    html! {
        section.card #systems {
            @for (name, targets) in &file_systems { (file_system_line(view, name, targets)) }
            @if file_systems.is_empty() {
                p {
                    "No targets have been found yet. The " a href="/servers" { "Servers" }
                    " page shows which servers are responding."
                }
            }
        }
    }
}

fn file_system_line(view: &View<'_>, name: &str, targets: &[&Target]) -> Html {
    let findings = Findings::of(view.site, name);
    html! {
        div.system {
            h2 { (link("/fs", name)) }
            div { (health(view, name, targets, &findings)) }
            dl {
                (fact("Space used", space(targets)))
                (fact("Read", sum(targets, "read")))
                (fact("Write", sum(targets, "write")))
                (fact("Metadata", sum(targets, "operations")))
                @if !view.site.engines.is_empty() {
                    div.unarchived {
                        dt { "Without a current copy" }
                        dd { (data::unarchived_summary(view, name).unwrap_or_else(|| html! { "unknown" })) }
                    }
                }
            }
            (findings.summary(view))
        }
    }
}

/// What is known about the health of a file system, apart from its incidents.
pub(crate) struct Findings {
    slowdowns: Vec<Slowdown>,
    errors: Vec<RecurringErrors>,
    checks: Vec<Check>,
}

impl Findings {
    pub(crate) fn of(site: &Site, file_system: &str) -> Self {
        Self {
            slowdowns: site.slowdowns(file_system),
            errors: recurring_errors::find(site, file_system),
            checks: site.checks(file_system),
        }
    }

    pub(crate) fn summary(&self, view: &View<'_>) -> Html {
        html! {
            (slowdowns_summary(&self.slowdowns))
            (errors_summary(view, &self.errors))
            (checks_summary(&self.checks))
        }
    }
}

/// Renders the first hosts that keep logging errors, each with a link to its messages.
fn errors_summary(view: &View<'_>, all: &[RecurringErrors]) -> Html {
    const MAX_HOSTS: usize = 3;

    html! {
        @if !all.is_empty() {
            div.checks {
                p {
                    b { "Recurring errors: " }
                    @for errors in all.iter().take(MAX_HOSTS) {
                        "Lustre on " (errors.host) " has been logging "
                        a href=(Url::new("/logs").with("server", &errors.host)) { "errors" }
                        @if !errors.targets.is_empty() {
                            " about " (abbreviated_list(errors.targets.iter().cloned()))
                        }
                        " since " (time_of_day(errors.since, view.site.recorded)) ". "
                    }
                    @if all.len() > MAX_HOSTS { "In total, " (all.len()) " hosts log errors." }
                }
            }
        }
    }
}

/// Renders the worst slowdown, and the number of the others. The caller must put the worst one first in
/// `slowdowns`.
fn slowdowns_summary(slowdowns: &[Slowdown]) -> Html {
    let Some((worst, others)) = slowdowns.split_first() else { return html! {} };

    html! {
        div.checks {
            p {
                b { "Slower than usual: " } (link("/target", &worst.target)) " on " (worst.server)
                @if !others.is_empty() { ", and " (others.len()) " more" }
                ". It takes " (duration(worst.seconds)) " for " (worst.operation.noun())
                ", and usually " (duration(worst.usual_seconds))
                ". Its page shows its disks and its top jobs."
            }
        }
    }
}

/// Renders what is unknown, with the reasons, and then what was checked and what is not set up.
fn checks_summary(checks: &[Check]) -> Html {
    let mut checked = Vec::new();
    let mut not_set_up = Vec::new();
    // One silent server makes many checks unknown for the same reason.
    let mut unknown_by_reason = BTreeMap::<&str, Vec<&str>>::new();
    for Check { kind, state } in checks {
        match state {
            CheckState::Checked => checked.push(kind.label()),
            CheckState::NotSetUp { reason } => not_set_up.push(format!("{} ({reason})", kind.label())),
            CheckState::Unknown { reason } => unknown_by_reason.entry(reason).or_default().push(kind.label()),
        }
    }

    html! {
        div.checks {
            @for (reason, labels) in unknown_by_reason {
                p { span.warning { "Unknown: " (labels.join("; ")) } " (" (reason) ")." }
            }
            p.note {
                @if !checked.is_empty() { "Checked: " (checked.join("; ")) ". " }
                @if !not_set_up.is_empty() { "Not checked: " (not_set_up.join("; ")) "." }
            }
        }
    }
}

/// Renders the health of a file system, and the number of its open incidents.
fn health(view: &View<'_>, name: &str, targets: &[&Target], findings: &Findings) -> Html {
    let incidents = view.incidents.open.iter().filter(|incident| incident.alerts.affects(name));
    let open = incidents.clone().count();
    let muted = incidents.filter(|incident| incident.alerts.is_muted()).count();
    let list_page = Url::new("/incidents").with("only", name);
    let with_incidents = |tone, label| {
        html! {
            (badge(tone, label))
            a href=(list_page) { (open) @if open == 1 { " incident" } @else { " incidents" } }
        }
    };
    let muted_link = || html! { a href=(list_page) { (badge(Tone::Plain, format!("{muted} muted"))) } };

    match verdict::health_of(name, &findings.checks, view.site, view.incidents) {
        FileSystemHealth::Healthy => badge(Tone::Ok, "healthy"),
        FileSystemHealth::Warning => with_incidents(Tone::Warning, "warning"),
        FileSystemHealth::Critical => with_incidents(Tone::of_alert(Severity::Critical), "critical"),
        FileSystemHealth::Planned => with_incidents(Tone::Warning, "planned work"),
        FileSystemHealth::Muted => muted_link(),
        FileSystemHealth::Stopped => {
            let stopped = verdict::stopped_targets(name, view.site);
            badge(Tone::Warning, format!("{stopped} of {} targets stopped", targets.len()))
        }
        FileSystemHealth::NotChecked => badge(Tone::Plain, "not checked"),
        FileSystemHealth::Unknown if !view.site.is_complete() => badge(Tone::Plain, "waiting for data"),
        FileSystemHealth::Unknown if open > muted => with_incidents(Tone::Warning, "partly unknown"),
        FileSystemHealth::Unknown => {
            html! { (badge(Tone::Warning, "partly unknown")) @if muted > 0 { (muted_link()) } }
        }
    }
}

/// Renders the dashboard editor (`/dashboard?name=`), or the form that adds a widget to a dashboard
/// (`/dashboard?do=add&widget=`).
pub(crate) fn form(view: &View<'_>, user: &User) -> Option<Page> {
    if view.url.get("do") == "add" { Some(add_widget_page(view, user)) } else { editor_page(view, user) }
}

fn editor_page(view: &View<'_>, user: &User) -> Option<Page> {
    let name = view.url.get("name");
    let widgets = view.dashboards.all.get(name)?;

    let editor = Editor { view, user };
    let content = html! {
        (editor.toolbar(name))
        div.grid {
            @for (index, widget) in widgets.iter().enumerate() {
                @let is_first = index == 0;
                @let is_last = index + 1 == widgets.len();
                div {
                    div.row {
                        (editor.form("up", widget, html! { button disabled[is_first] { "Move up" } }))
                        (editor.form("down", widget, html! { button disabled[is_last] { "Move down" } }))
                        (editor.form("remove", widget, html! { button { "Remove" } }))
                    }
                    (view.widget(&Url::new(widget)))
                }
            }
        }
    };
    Some(Page::new(format!("Edit {name}"), content))
}

/// The context for rendering the buttons of the dashboard editor.
struct Editor<'a> {
    view: &'a View<'a>,
    user: &'a User,
}

impl Editor<'_> {
    fn toolbar(&self, name: &str) -> Html {
        let is_default = name == self.view.dashboards.default;
        let may_set_default = !is_default && self.view.role == Role::Administrator;
        html! {
            div.row {
                a.button.primary href=(Url::new("/").with("dashboard", name)) { "Done" } " "
                a.button href="/widget" { "New widget" }
                (self.form("default", "", html! {
                    button disabled[!may_set_default] { "Set as default dashboard" }
                }))
                @if !is_default {
                    details.end {
                        summary { "Delete…" }
                        (self.form("delete", "", html! { button { "Delete for all users" } }))
                    }
                }
            }
        }
    }

    /// Renders a form with one button. `widget` is empty if the verb applies to the whole dashboard.
    fn form(&self, verb: &str, widget: &str, button: Html) -> Html {
        let url = self.view.url.with("do", verb).with("widget", widget);
        post_form(self.user, &url, button)
    }
}

fn add_widget_page(view: &View<'_>, user: &User) -> Page {
    let content = html! {
        div.card.row {
            @for name in view.dashboards.all.keys() {
                (post_form(user, &view.url.with("name", name), html! { button { "Add to " (name) } }))
            }
            (post_form(user, view.url, html! {
                label { "or add to a new dashboard named " input name="name" required; }
                " " button { "Create" }
            }))
        }
        (view.widget(&Url::new(view.url.get("widget"))))
    };
    Page::new("Add to a dashboard", content)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site::checks::CheckKind;

    #[test]
    fn a_reason_for_several_unknown_checks_is_shown_once() {
        let unknown =
            Check { kind: CheckKind::Storage, state: CheckState::Unknown { reason: "<oss1> hangs".into() } };
        assert_eq!(
            checks_summary(&[unknown.clone(), unknown]).into_string().matches("&lt;oss1&gt; hangs").count(),
            1
        );
    }
}
