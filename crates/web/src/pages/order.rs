//! An order before it is given: what follows from it, and the form that confirms it.

use maud::html;

use super::parts::{choice, post};
use super::{Page, View};
use crate::auth::User;
use crate::orders::{Order, verbs};

/// What would follow from an order.
pub struct Preview {
    pub consequences: Vec<String>,
    /// The fingerprint of those that must be the same when it is confirmed.
    pub seen: Option<String>,
}

/// Choices are links, not fields: the button does exactly what is described above it.
pub fn page(
    view: &View<'_>,
    user: &User,
    order: &Order,
    preview: &Result<Preview, String>,
    reason: &str,
    problem: Option<String>,
) -> Page {
    let others = verbs(order.scope, user.role).map(|verb| (verb.name, verb.title));
    let choices = order.choices.iter().map(|(value, title)| (&**value, &**title));
    let back = html! { a.button href=(order.page()) { "Back" } };
    let fields = html! {
        div.card.stack {
            @if let Some(problem) = problem { p.critical role="alert" { (problem) } }
            p { (order.verb.meaning) }
            @if !order.choices.is_empty() { (choice(view.address, "value", &order.value, choices)) }
            @if let Some(caution) = order.caution() {
                (choice(view.address, "force", if order.is_forced { "yes" } else { "" }, [("", caution), ("yes", "By force")]))
            }
            @if order.stops() && !view.site.daemons.is_empty() {
                (choice(view.address, "urgent", if order.is_urgent { "yes" } else { "" }, [("", "Unless HSM requests run"), ("yes", "At once")]))
            }
            @match preview {
                Err(why) => { p.critical { "Not possible: " (why) } (back) }
                Ok(Preview { consequences: lines, seen }) => {
                    @if !lines.is_empty() {
                        h2 { "What follows" } ol #consequences { @for line in lines { li { (line) } } }
                    }
                    @if let Some(seen) = seen { input type="hidden" name="seen" value=(seen); }
                    label { "Reason, for the history " input name="reason" value=(reason) maxlength="250"; }
                    @if let Some(name) = order.to_type() {
                        label {
                            "Type " b { (name) }
                            " to confirm " input name="typed" autocomplete="off" autocapitalize="none" required;
                        }
                    }
                    p.row {
                        button.primary.danger[order.to_type().is_some()] { "Confirm" } " "
                        @if order.stops() { a.button href=(view.address) { "Look again" } " " }
                        (back)
                    }
                }
            }
        }
    };
    let content = html! {
        div.row {
            (choice(&view.address.with("value", "").with("force", "").with("urgent", ""), "do", order.verb.name, others)) p.note { "in " (order.owner) }
        }
        (post(user, view.address, fields))
    };
    Page::new(format!("{}: {}", order.verb.title, order.object()), content)
}
