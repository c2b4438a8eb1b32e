//! The start page: the most urgent incidents, one line per file system, and the widgets of a dashboard.

use maud::{Markup, html};

use super::file_system::{space, sum};
use super::parts::{badge, choice, fact, link, post};
use super::{Page, View, data, incidents};
use crate::alerts::severity_name;
use crate::auth::{Role, User};
use crate::metrics::ObjectKind;
use crate::site::target::Target;
use crate::url::Url;
use crate::widget::Widget;

pub(crate) fn page(view: &View<'_>) -> Option<Page> {
    let name = view.url.get_or("dashboard", &view.dashboards.default);
    let widgets = view.dashboards.all.get(name)?.iter().map(|widget| Url::new(widget));
    let all_dashboards = view.dashboards.all.keys().map(|name| (name.as_str(), name.as_str()));

    let content = html! {
        (incidents::most_urgent(view))
        (file_systems(view))
        div.row {
            (view.range_choice())
            div.row.end {
                (choice(view.url, "dashboard", name, all_dashboards))
                a.button href="/widget" { "New widget" } " "
                @if view.role >= Role::Operator { a.button href=(Url::of("/dashboard", name)) { "Edit" } }
            }
        }
        (view.load_in_range(""))
        div.grid {
            @for widget in widgets.filter(|widget| !is_hidden(view, widget)) { (view.widget(&widget)) }
        }
    };
    Some(Page::new("Dashboard", content))
}

/// A site without HSM daemons does not show HSM widgets, of which the default dashboard has one.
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
    html! {
        div.system {
            h2 { (link("/fs", name)) }
            div { (health(view, name)) }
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
        }
    }
}

/// Renders the severity and the number of a file system's open incidents.
fn health(view: &View<'_>, name: &str) -> Markup {
    let open: Vec<_> = view.incidents.open.iter().filter(|incident| incident.alerts.affects(name)).collect();
    let Some(worst) = open.first() else {
        return if view.site.is_complete() {
            badge("ok", "healthy")
        } else {
            badge("plain", "waiting for data")
        };
    };

    // Muted incidents are sorted last, so all are muted if the first is.
    let list_page = Url::new("/incidents").with("only", name);
    if worst.alerts.is_muted() {
        return html! { a href=(list_page) { (badge("plain", format!("{} muted", open.len()))) } };
    }
    let severity = severity_name(worst.alerts.severity());
    html! {
        (badge(severity, severity))
        a href=(list_page) { (open.len()) @if open.len() == 1 { " incident" } @else { " incidents" } }
    }
}

/// Renders the dashboard editor (`/dashboard?name=`), or the form that adds a widget to a dashboard
/// (`/dashboard?do=add&widget=`).
pub(crate) fn form(view: &View<'_>, user: &User) -> Option<Page> {
    if view.url.get("do") == "add" {
        return Some(add(view, user));
    }
    let name = view.url.get("name");
    let widgets = view.dashboards.all.get(name)?;

    let editor = Editor { view, user };
    let content = html! {
        (editor.toolbar(name))
        div.grid {
            @for (index, widget) in widgets.iter().enumerate() {
                div {
                    div.row {
                        (editor.button("up", widget, "Move up", index > 0))
                        (editor.button("down", widget, "Move down", index + 1 < widgets.len()))
                        (editor.button("remove", widget, "Remove", true))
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
                (self.button("default", "", "Set as default dashboard", may_set_default))
                @if !is_default {
                    details.end {
                        summary { "Delete…" }
                        (self.button("delete", "", "Delete for all users", true))
                    }
                }
            }
        }
    }

    /// Renders a form with one button. `widget` is empty if the verb applies to the whole dashboard.
    fn button(&self, verb: &str, widget: &str, title: &str, is_enabled: bool) -> Markup {
        let url = self.view.url.with("do", verb).with("widget", widget);
        post(self.user, &url, html! { button disabled[!is_enabled] { (title) } })
    }
}

fn add(view: &View<'_>, user: &User) -> Page {
    let content = html! {
        div.card.row {
            @for name in view.dashboards.all.keys() {
                (post(user, &view.url.with("name", name), html! { button { "Add to " (name) } }))
            }
            (post(user, view.url, html! {
                label { "or add to a new dashboard named " input name="name" required; }
                " " button { "Create" }
            }))
        }
        (view.widget(&Url::new(view.url.get("widget"))))
    };
    Page::new("Add to a dashboard", content)
}
