//! The confirmation page of an action: a preview of its effects, and the form that submits it.

use std::io;

use maud::{Html, html};

use super::configure::new_file_system;
use super::parts::{message, post_form, selector_links};
use super::{Page, View};
use crate::actions::{Action, verbs};
use crate::auth::User;

/// The predicted effects of an action.
pub(crate) struct Preview {
    pub consequences: Vec<String>,
    /// The fingerprint of the effects that must be unchanged when the user confirms.
    pub fingerprint: Option<String>,
}

/// Renders the confirmation page. Options are links that reload the preview, not form fields, so the Confirm
/// button always does exactly what the preview describes.
///
/// `problem` is why the previous confirmation has failed, and `reason` is the text that the user had entered.
/// If the preview has failed, the page has no Confirm button.
pub(crate) fn page(
    view: &View<'_>,
    user: &User,
    action: &Action,
    preview: &io::Result<Preview>,
    reason: &str,
    problem: Option<String>,
) -> Page {
    let creates_file_system = action.disks.is_some();
    let fields = html! {
        div.card.stack {
            @if let Some(problem) = problem { p.critical role="alert" { (problem) } }
            @if let Some(file) = action.file() { (view.path_and_owner(&file)) (view.missing_names_note()) }
            p { (message(action.verb.description)) }
            (options(view, action))
            @match preview {
                Ok(preview) => { (effects(preview)) (confirmation(view, action, reason)) }
                Err(why) => {
                    p.critical { "This action is not possible: " (why) }
                    (back_button(view, action))
                }
            }
        }
    };

    let content = html! {
        div.row {
            // `create` is the only action on a file system that does not exist yet.
            @if !creates_file_system { (other_verbs(view, user, action)) }
            p.note { "in " (action.system_name) }
        }
        (post_form(user, view.url, fields))
    };
    Page::new(format!("{}: {}", action.verb.title, action.object()), content)
}

/// Renders links to the other actions on the same object. They do not inherit the options of this one.
fn other_verbs(view: &View<'_>, user: &User, action: &Action) -> Html {
    let url = view.url.without(&["value", "force", "urgent"]);
    selector_links(
        &url,
        "do",
        action.verb.name,
        verbs(action.scope, user.role).map(|verb| (verb.name, verb.title)),
    )
}

fn options(view: &View<'_>, action: &Action) -> Html {
    let values = action.choices.iter().map(|choice| (choice.value.as_str(), choice.label.as_str()));
    let force = if action.is_forced { "yes" } else { "" };
    let urgent = if action.skips_hsm_drain { "yes" } else { "" };
    let urgencies = [("", "Only if no HSM requests are running"), ("yes", "Stop immediately")];
    html! {
        @if !action.choices.is_empty() { (selector_links(view.url, "value", &action.value, values)) }
        @if let Some(forceable_check) = action.forceable_check() {
            (selector_links(view.url, "force", force, [("", forceable_check), ("yes", "Force")]))
        }
        @if action.stops_file_systems() && !view.site.daemons.is_empty() {
            (selector_links(view.url, "urgent", urgent, urgencies))
        }
    }
}

fn effects(preview: &Preview) -> Html {
    html! {
        @if !preview.consequences.is_empty() {
            h2 { "Expected effects" }
            ol #consequences { @for line in &preview.consequences { li { (line) } } }
        }
        @if let Some(fingerprint) = &preview.fingerprint {
            input type="hidden" name="seen" value=(fingerprint);
        }
    }
}

fn confirmation(view: &View<'_>, action: &Action, reason: &str) -> Html {
    html! {
        label { "Reason (recorded in the history) " input name="reason" value=(reason) maxlength="250"; }
        @if let Some(name) = action.confirmation_name() {
            label {
                "Type " b { (name) }
                " to confirm " input name="typed" autocomplete="off" autocapitalize="none" required;
            }
        }
        p.row {
            button.primary.danger[action.confirmation_name().is_some()] { "Confirm" } " "
            @if action.stops_file_systems() { a.button href=(view.url) { "Refresh preview" } " " }
            (back_button(view, action))
        }
    }
}

fn back_button(view: &View<'_>, action: &Action) -> Html {
    // For a new file system, return to the form with the same choice of disks.
    let previous = if action.disks.is_some() { view.url.at(new_file_system::PATH) } else { action.page() };
    html! { a.button href=(previous) { "Back" } }
}
