//! The start page: the most urgent incidents, one line per file system, and the widgets of a dashboard.

use std::collections::BTreeMap;

use maud::{Markup, html};

use super::file_system::{space, sum};
use super::parts::{badge, fact, link, post_form, selector_links};
use super::{Page, View, data, incidents, planned};
use crate::alerts::recurring_errors::{self, RecurringErrors};
use crate::alerts::{abbreviated_list, severity_name};
use crate::auth::{Role, User};
use crate::metrics::ObjectKind;
use crate::site::Site;
use crate::site::checks::{Check, CheckState};
use crate::site::slowdowns::Slowdown;
use crate::site::target::Target;
use crate::time::time_of_day;
use crate::units::duration;
use crate::url::Url;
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

fn file_systems(view: &View<'_>) -> Markup {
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

fn file_system_line(view: &View<'_>, name: &str, targets: &[&Target]) -> Markup {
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

    pub(crate) fn summary(&self, view: &View<'_>) -> Markup {
        html! {
            (slowdowns_summary(&self.slowdowns))
            (errors_summary(view, &self.errors))
            (checks_summary(&self.checks))
        }
    }
}

/// Renders the first hosts that keep logging errors, each with a link to its messages.
fn errors_summary(view: &View<'_>, all: &[RecurringErrors]) -> Markup {
    const MAX_HOSTS: usize = 3;

    html! {
        @if !all.is_empty() {
            div.checks {
                p {
                    span.warning { "Recurring errors: " }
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
fn slowdowns_summary(slowdowns: &[Slowdown]) -> Markup {
    let Some((worst, others)) = slowdowns.split_first() else { return html! {} };

    html! {
        div.checks {
            p {
                span.warning { "Slower than usual: " } (link("/target", &worst.target)) " on " (worst.server)
                @if !others.is_empty() { ", and " (others.len()) " more" }
                ". It takes " (duration(worst.seconds)) " for " (worst.operation.noun())
                ", and usually " (duration(worst.usual_seconds))
                ". Its page shows its disks and its top jobs."
            }
        }
    }
}

/// Renders what is unknown, with the reasons, and then what was checked and what is not set up.
fn checks_summary(checks: &[Check]) -> Markup {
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

/// Renders the severity and the number of a file system's open incidents. The file system is shown as healthy
/// only if it has no open incident, no target is stopped or slower than usual, no error recurs, and every
/// check that is set up has current data.
fn health(view: &View<'_>, name: &str, targets: &[&Target], findings: &Findings) -> Markup {
    let open: Vec<_> = view.incidents.open.iter().filter(|incident| incident.alerts.affects(name)).collect();
    let Some(worst) = open.first() else {
        return state_without_incident(view.site, targets, findings);
    };

    // Planned and then muted incidents are sorted last. If the first incident is planned or muted, so are all
    // the others.
    let list_page = Url::new("/incidents").with("only", name);
    if worst.alerts.is_muted() {
        return html! { a href=(list_page) { (badge("plain", format!("{} muted", open.len()))) } };
    }
    let severity = severity_name(worst.alerts.severity());
    html! {
        @if worst.alerts.is_planned() { (badge("warning", "planned work")) }
        @else { (badge(severity, severity)) }
        a href=(list_page) { (open.len()) @if open.len() == 1 { " incident" } @else { " incidents" } }
    }
}

fn state_without_incident(site: &Site, targets: &[&Target], findings: &Findings) -> Markup {
    let Findings { slowdowns, errors, checks } = findings;

    // A target that an operator has stopped raises no alert, but clients still have to wait for it.
    let stopped = targets.iter().filter(|target| site.is_stopped_deliberately(target)).count();
    let has_unknown = checks.iter().any(|check| matches!(check.state, CheckState::Unknown { .. }));
    let has_checked = checks.iter().any(|check| matches!(check.state, CheckState::Checked));
    if !site.is_complete() {
        badge("plain", "waiting for data")
    } else if stopped > 0 {
        badge("warning", format!("{stopped} of {} targets stopped", targets.len()))
    } else if !has_checked {
        badge("warning", "unknown")
    } else if !slowdowns.is_empty() {
        badge("warning", "slower than usual")
    } else if !errors.is_empty() {
        badge("warning", "recurring errors")
    } else if has_unknown {
        badge("warning", "partly unknown")
    } else {
        badge("ok", "healthy")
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
    fn toolbar(&self, name: &str) -> Markup {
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
    fn form(&self, verb: &str, widget: &str, button: Markup) -> Markup {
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
    fn only_a_file_system_without_unknown_checks_or_errors_is_green() {
        let check = |state| Check { kind: CheckKind::Storage, state };
        let checked = || check(CheckState::Checked);
        let not_set_up = || check(CheckState::NotSetUp { reason: "no probe".into() });
        let unknown = || check(CheckState::Unknown { reason: "<oss1> hangs".into() });
        let errors = RecurringErrors { host: "oss1".into(), targets: [].into(), since: 0 };

        for (checks, errors, is_green) in [
            (vec![checked(), not_set_up()], vec![], true),
            (vec![checked(), unknown()], vec![], false),
            (vec![checked()], vec![errors], false),
            (vec![not_set_up()], vec![], false),
            (vec![], vec![], false),
        ] {
            let findings = Findings { slowdowns: Vec::new(), errors, checks };
            let state = state_without_incident(&Site::default(), &[], &findings);
            assert_eq!(state.0.contains("badge ok"), is_green);
        }
        assert_eq!(checks_summary(&[unknown(), unknown()]).0.matches("&lt;oss1&gt; hangs").count(), 1);
    }
}
