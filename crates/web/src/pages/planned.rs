//! The Planned work page, on which users schedule periods without notifications.

use maud::{Html, html};

use super::cell::Cell;
use super::parts::{badge, post_form};
use super::tone::Tone;
use super::{Page, View};
use crate::auth::{Role, User};
use crate::planned::{ScheduleError, ScheduledWork};
use crate::time::{format_time, now};
use crate::url::Url;

pub(crate) const PATH: &str = "/planned";
pub(crate) const REQUIRED_ROLE: Role = Role::Operator;

/// Renders the schedule and the form that adds to it. If that form was rejected with `error`, `entered` has
/// its fields.
pub(crate) fn page(view: &View<'_>, user: &User, entered: &Url, error: Option<ScheduleError>) -> Page {
    let mut schedule: Vec<_> = view.schedule.not_ended(now()).collect();
    schedule.sort_by_key(|work| work.from);
    let table = view.table("schedule", "Schedule", &["Work on", "Start", "End", "User", "Note", ""]).render(
        schedule,
        |work| format!("{} {} {}", work.objects_text(), work.by, work.note),
        |work| cells(user, work),
    );

    let content = html! {
        @if let Some(error) = error { p.card.critical role="alert" { "No changes were made: " (error) "." } }
        (table)
        @if user.role >= REQUIRED_ROLE { (post_form(user, &Url::new(PATH), fields(entered))) }
        p.note {
            "When you use the HA manager or Pacemaker to move a target, to put a host on standby or to \
             start maintenance, the web UI treats that as planned work automatically. Schedule such work \
             here only if clients must wait for more than 15 minutes."
        }
    };
    Page::new("Planned work", content)
}

fn cells(user: &User, work: &ScheduledWork) -> Vec<Cell> {
    let has_begun = work.from <= now();
    let button = html! {
        input type="hidden" name="id" value=(work.id);
        button name="do" value="end" { @if has_begun { "End now" } @else { "Cancel" } }
    };
    vec![
        Cell::text(html! { @if has_begun { (badge(Tone::Warning, "in progress")) } (work.objects_text()) }),
        Cell::time(work.from),
        Cell::time(work.until),
        Cell::unbroken(&work.by),
        Cell::plain(&work.note),
        Cell::actions(
            html! { @if user.role >= REQUIRED_ROLE { (post_form(user, &Url::new(PATH), button)) } },
        ),
    ]
}

/// Renders the fields of the form that schedules work. They are filled in from `entered`, the fields of a
/// rejected form.
fn fields(entered: &Url) -> Html {
    html! {
        div.card.stack {
            h2 { "Schedule work" }
            p {
                "During the work, the alerts of these objects are shown as planned and send no \
                 notification. If an alert is still open at the end of the work, a notification is sent \
                 then."
            }
            label {
                "File systems, servers or targets, or * for the whole site "
                input name="objects" value=(entered.get("objects")) placeholder="oss[1-4]"
                    autocapitalize="none" required;
            }
            label {
                "Start (empty for now) "
                input name="start" value=(entered.get("start")) placeholder="YYYY-MM-DD hh:mm";
            }
            label {
                "Duration, such as 90m or 4h "
                input name="duration" value=(entered.get("duration")) autocapitalize="none" required;
            }
            label { "Note for other users " input name="note" value=(entered.get("note")) maxlength="250"; }
            button.primary name="do" value="add" { "Schedule" }
        }
    }
}

/// Renders a line for each scheduled work that is in progress, so that nobody waits for a notification that
/// will not come.
pub(crate) fn in_progress(view: &View<'_>) -> Html {
    let now = now();
    html! {
        ul.card.alerts #planned aria-label="Planned work" {
            @for work in view.schedule.not_ended(now).filter(|work| work.from <= now) {
                li {
                    (badge(Tone::Plain, "planned"))
                    a href=(PATH) { "No notifications" } " for " (work.objects_text())
                    " until " (format_time(work.until)) ": " (work.description())
                }
            }
        }
    }
}
