//! Handles the forms that change the web UI's own state: alerts, dashboards and known targets.

use axum::response::{IntoResponse, Redirect};

use super::guard::UserRequest;
use super::{ErrorPage, HandlerResult};
use crate::alerts::{Alert, Silence};
use crate::auth::Role;
use crate::events::{Event, Subsystem};
use crate::files;
use crate::incidents::IncidentId;
use crate::site::target::MountState;
use crate::time::{DAY, now};
use crate::url::Url;

/// Records the event with the user's name, publishes a snapshot that includes the change, and redirects to
/// `page`.
fn done(request: &UserRequest, event: Event, page: &Url) -> HandlerResult {
    request.app.state.add_events([event.by(&request.user.name)]);
    request.app.state.publish();
    Ok(Redirect::to(&page.to_string()).into_response())
}

/// Handles `POST /alert?key=`.
pub(crate) async fn alert(request: UserRequest) -> HandlerResult {
    request.require(Role::Operator)?;
    request
        .work(|request, view| {
            let alert = view
                .alerts
                .iter()
                .find(|alert| alert.key == request.url.get("key"))
                .ok_or_else(ErrorPage::not_found)?;
            silence(request, alert, &[], "/alerts")
        })
        .await
}

/// Handles `POST /incident/silence?id=`.
pub(crate) async fn incident(request: UserRequest) -> HandlerResult {
    request.require(Role::Operator)?;
    request
        .work(|request, view| {
            let incident =
                request.url.number("id").and_then(|id| view.incidents.open_with_id(IncidentId(id)));
            let alerts = &incident.ok_or_else(ErrorPage::not_found)?.alerts;
            silence(request, &alerts.cause, &alerts.effects, "/incidents")
        })
        .await
}

/// Applies the form field `do` to an alert and its effects. It is `acknowledge`, `undo` or the mute duration
/// in seconds.
fn silence(request: &UserRequest, alert: &Alert, effects: &[Alert], next_page: &str) -> HandlerResult {
    let note = request.form.get("note").to_owned();
    let silence =
        |muted_until| Some(Silence { by: request.user.name.clone(), note: note.clone(), muted_until });
    let (what, silence) = match (request.form.get("do"), request.form.number::<u64>("do")) {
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
    request.app.state.silence(&alerts, silence)?;
    let text = if note.is_empty() { alert.text.clone() } else { format!("{note} ({})", alert.text) };
    done(request, Event::new(now(), alert.subsystem, &alert.subject, what, text), &Url::new(next_page))
}

/// Handles `POST /dashboard?do=&widget=`. The dashboard's `name` is in the URL or in the form.
///
/// `do` is the edit, which applies to all users. Choosing the default dashboard needs an administrator, and
/// every other edit an operator.
pub(crate) async fn dashboard(request: UserRequest) -> HandlerResult {
    request.require(if request.url.get("do") == "default" { Role::Administrator } else { Role::Operator })?;
    request
        .work(|request, _| {
            let [verb, widget, named] = ["do", "widget", "name"].map(|name| request.url.get(name));
            let name = if named.is_empty() { request.form.get("name").trim() } else { named };

            // The lock is held until the file is written, so that two edits cannot overwrite each other.
            let mut dashboards = request.app.dashboards.lock();
            let edited = dashboards.edited(name, verb, widget).map_err(ErrorPage::invalid)?;
            files::save(&request.app.dashboards_path, &edited)?;
            *dashboards = edited.into();
            drop(dashboards);

            let page = match verb {
                "add" => Url::new("/").with("dashboard", name),
                "delete" | "default" => Url::new("/"),
                _ => Url::of("/dashboard", name),
            };
            done(
                request,
                Event::new(now(), Subsystem::WebUi, name, "dashboard", format!("{verb} {widget}")),
                &page,
            )
        })
        .await
}

/// Handles `POST /forget?name=`. Forgets a permanently removed target, or all unmounted targets of a file
/// system.
///
/// A target whose state is unknown also counts as unmounted. Its history file is renamed, not deleted.
pub(crate) async fn forget(request: UserRequest) -> HandlerResult {
    request.require(Role::Administrator)?;
    request
        .work(|request, view| {
            let name = request.url.get("name");
            let selected = view
                .site
                .targets
                .values()
                .filter(|target| target.name() == name || target.file_system == name);
            let unmounted: Vec<_> = selected.filter(|target| target.state != MountState::Mounted).collect();
            if unmounted.is_empty() {
                return Err(ErrorPage::not_found());
            }

            // Publish the removal first, so that the recorder does not create the history files again.
            request.app.state.change(|site| {
                for target in &unmounted {
                    site.targets.remove(target.name());
                }
            });
            let event = Event::new(now(), Subsystem::WebUi, name, "forgotten", String::new());
            let response = done(request, event, &Url::new("/"));

            for target in unmounted {
                view.history.forget(target.kind, target.name())?;
            }
            response
        })
        .await
}
