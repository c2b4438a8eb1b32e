//! Handles the forms that change the web UI's own state: alerts, dashboards and known targets.

use axum::response::{IntoResponse, Redirect};

use super::guard::Call;
use super::{ErrorPage, HandlerResult};
use crate::address::Address;
use crate::alerts::{Alert, Silence};
use crate::auth::Role;
use crate::events::{Event, Subsystem};
use crate::files;
use crate::incidents::IncidentId;
use crate::site::target::State;
use crate::time::{DAY, now};

/// Records the event with the user's name, publishes a snapshot that includes the change, and redirects to
/// `page`.
fn done(call: &Call, event: Event, page: &Address) -> HandlerResult {
    call.app.state.add_events([event.by(&call.user.name)]);
    call.app.state.publish();
    Ok(Redirect::to(&page.to_string()).into_response())
}

/// Handles `POST /alert?key=`.
pub async fn alert(call: Call) -> HandlerResult {
    call.require(Role::Operator)?;
    call.work(|call, view| {
        let alert = view
            .alerts
            .iter()
            .find(|alert| alert.key == call.address.get("key"))
            .ok_or_else(ErrorPage::not_found)?;
        silence(call, alert, &[], "/alerts")
    })
    .await
}

/// Handles `POST /incident/silence?id=`.
pub async fn incident(call: Call) -> HandlerResult {
    call.require(Role::Operator)?;
    call.work(|call, view| {
        let incident = call.address.number("id").and_then(|id| view.incidents.open_with_id(IncidentId(id)));
        let alerts = &incident.ok_or_else(ErrorPage::not_found)?.alerts;
        silence(call, &alerts.cause, &alerts.effects, "/incidents")
    })
    .await
}

/// Applies the form field `do` to an alert and its effects. It is `acknowledge`, `undo` or the mute duration in
/// seconds.
fn silence(call: &Call, alert: &Alert, effects: &[Alert], next_page: &str) -> HandlerResult {
    let note = call.form.get("note").to_owned();
    let silence = |muted_until| Some(Silence { by: call.user.name.clone(), note: note.clone(), muted_until });
    let (what, silence) = match (call.form.get("do"), call.form.number::<u64>("do")) {
        ("acknowledge", _) => ("acknowledged", silence(None)),
        ("undo", _) => ("reopened", None),
        (_, Some(seconds)) if seconds <= 366 * DAY => ("muted", silence(Some(now() + seconds))),
        _ => {
            return Err(ErrorPage::invalid(
                "The form field `do` must be acknowledge, undo, or a mute duration in seconds of at \
                 most one year.",
            ));
        }
    };
    let alerts: Vec<_> = effects.iter().chain([alert]).collect();
    call.app.state.silence(&alerts, silence)?;
    let text = if note.is_empty() { alert.text.clone() } else { format!("{note} ({})", alert.text) };
    done(call, Event::new(now(), alert.part, &alert.subject, what, text), &Address::new(next_page))
}

/// Handles `POST /dashboard?do=&widget=`. The dashboard's `name` is in the URL or in the form.
pub async fn dashboard(call: Call) -> HandlerResult {
    call.require(if call.address.get("do") == "default" { Role::Administrator } else { Role::Operator })?;
    call.work(|call, _| {
        let [verb, widget, named] = ["do", "widget", "name"].map(|name| call.address.get(name));
        let name = if named.is_empty() { call.form.get("name").trim() } else { named };
        let mut dashboards = call.app.dashboards.lock();
        let edited = dashboards.edited(name, verb, widget).map_err(ErrorPage::invalid)?;
        files::save(&call.app.dashboards_path, &edited)?;
        *dashboards = edited.into();
        drop(dashboards);
        let page = match verb {
            "add" => Address::new("/").with("dashboard", name),
            "delete" | "default" => Address::new("/"),
            _ => Address::of("/dashboard", name),
        };
        done(call, Event::new(now(), Subsystem::Page, name, "dashboard", format!("{verb} {widget}")), &page)
    })
    .await
}

/// Handles `POST /forget?name=`. Forgets a permanently removed target, or all unmounted targets of a file
/// system.
pub async fn forget(call: Call) -> HandlerResult {
    call.require(Role::Administrator)?;
    call.work(|call, view| {
        let name = call.address.get("name");
        let selected =
            view.site.targets.values().filter(|target| target.name() == name || target.file_system == name);
        let gone: Vec<_> = selected.filter(|target| target.state != State::Mounted).collect();
        gone.first().ok_or_else(ErrorPage::not_found)?;
        call.app.state.change(|site| gone.iter().for_each(|target| drop(site.targets.remove(target.name()))));
        // Publish the removal first, so that the recorder does not create the history files again.
        let answer = done(
            call,
            Event::new(now(), Subsystem::Page, name, "forgotten", String::new()),
            &Address::new("/"),
        );
        gone.iter().try_for_each(|target| view.history.forget(target.kind, target.name()))?;
        answer
    })
    .await
}
