//! The confirmation page of an action: a preview of its effects, and the form that submits it.

use maud::html;

use super::configure::new_file_system;
use super::parts::{choice, post};
use super::{Page, View};
use crate::actions::{Action, verbs};
use crate::auth::User;

/// The predicted effects of an action.
pub struct Preview {
    pub consequences: Vec<String>,
    /// The fingerprint of the effects that must be unchanged when the user confirms.
    pub seen: Option<String>,
}

/// Renders the confirmation page. Options are links that reload the preview, not form fields, so the Confirm
/// button always does exactly what the preview describes.
pub fn page(
    view: &View<'_>,
    user: &User,
    action: &Action,
    preview: &Result<Preview, String>,
    reason: &str,
    problem: Option<String>,
) -> Page {
    let others = verbs(action.scope, user.role).map(|verb| (verb.name, verb.title));
    let choices = action.choices.iter().map(|(value, title)| (&**value, &**title));
    let is_new = action.disks.is_some();
    let previous = if is_new { view.address.at(new_file_system::PATH) } else { action.page() };
    let back = html! { a.button href=(previous) { "Back" } };
    let fields = html! {
        div.card.stack {
            @if let Some(problem) = problem { p.critical role="alert" { (problem) } }
            p { (action.verb.description) }
            @if !action.choices.is_empty() { (choice(view.address, "value", &action.value, choices)) }
            @if let Some(caution) = action.caution() {
                (choice(view.address, "force", if action.is_forced { "yes" } else { "" }, [("", caution), ("yes", "Force")]))
            }
            @if action.stops() && !view.site.daemons.is_empty() {
                (choice(view.address, "urgent", if action.is_urgent { "yes" } else { "" }, [("", "Only if no HSM requests are running"), ("yes", "Stop immediately")]))
            }
            @match preview {
                Err(why) => { p.critical { "This action is not possible: " (why) } (back) }
                Ok(Preview { consequences: lines, seen }) => {
                    @if !lines.is_empty() {
                        h2 { "Expected effects" } ol #consequences { @for line in lines { li { (line) } } }
                    }
                    @if let Some(seen) = seen { input type="hidden" name="seen" value=(seen); }
                    label { "Reason (recorded in the history) " input name="reason" value=(reason) maxlength="250"; }
                    @if let Some(name) = action.confirmation_name() {
                        label {
                            "Type " b { (name) }
                            " to confirm " input name="typed" autocomplete="off" autocapitalize="none" required;
                        }
                    }
                    p.row {
                        button.primary.danger[action.confirmation_name().is_some()] { "Confirm" } " "
                        @if action.stops() { a.button href=(view.address) { "Refresh preview" } " " }
                        (back)
                    }
                }
            }
        }
    };
    let content = html! {
        div.row {
            @if !is_new { (choice(&view.address.with("value", "").with("force", "").with("urgent", ""), "do", action.verb.name, others)) }
            p.note { "in " (action.owner) }
        }
        (post(user, view.address, fields))
    };
    Page::new(format!("{}: {}", action.verb.title, action.object()), content)
}
