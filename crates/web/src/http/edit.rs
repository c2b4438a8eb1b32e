//! Handles the forms that change the web UI's own state: alerts, planned work, dashboards and known targets.

use std::io;

use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Redirect};

use super::guard::UserRequest;
use super::live::static_page;
use super::{ErrorPage, HandlerResult};
use crate::alerts::{Alert, Silence};
use crate::auth::Role;
use crate::events::{Event, Subsystem};
use crate::files;
use crate::incidents::IncidentId;
use crate::pages::{View, layout, planned};
use crate::planned::{ScheduleError, WorkForm};
use crate::site::Site;
use crate::site::target::MountState;
use crate::time::{DAY, format_time, now};
use crate::url::Url;

/// Records the event with the user's name, publishes a snapshot that includes the change, and redirects to
/// `page`.
fn record_and_redirect(request: &UserRequest, event: Event, page: &Url) -> HandlerResult {
    request.app.state.add_events([event.by(&request.user.name)]);
    request.app.state.publish();
    Ok(Redirect::to(&page.to_string()).into_response())
}

/// Handles `POST /alert?key=`.
pub(crate) async fn alert(request: UserRequest) -> HandlerResult {
    request.require(Role::Operator)?;
    request
        .respond_blocking(|request, view| {
            let alert = view
                .alerts
                .iter()
                .find(|alert| alert.key == request.url.get("key"))
                .ok_or_else(ErrorPage::not_found)?;
            apply_silence_form(request, alert, &[], "/alerts")
        })
        .await
}

/// Handles `POST /incident/silence?id=`.
pub(crate) async fn incident(request: UserRequest) -> HandlerResult {
    request.require(Role::Operator)?;
    request
        .respond_blocking(|request, view| {
            let incident =
                request.url.number("id").and_then(|id| view.incidents.open_with_id(IncidentId(id)));
            let alerts = &incident.ok_or_else(ErrorPage::not_found)?.alerts;
            apply_silence_form(request, &alerts.cause, &alerts.effects, "/incidents")
        })
        .await
}

/// Acknowledges, mutes or reopens an alert and its effects, records an event, and redirects to `next_page`.
/// The form field `do` is `acknowledge`, `undo` or the mute duration in seconds.
fn apply_silence_form(
    request: &UserRequest,
    alert: &Alert,
    effects: &[Alert],
    next_page: &str,
) -> HandlerResult {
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
    record_and_redirect(
        request,
        Event::new(now(), alert.subsystem, &alert.subject, what, text),
        &Url::new(next_page),
    )
}

/// Handles `GET /planned`.
pub(crate) async fn planned_work_form(request: UserRequest) -> HandlerResult {
    static_page(request, |view, user| Some(planned::page(view, user, &Url::default(), None))).await
}

/// Handles `POST /planned`. With `do=end`, it ends the work `id`. Otherwise it schedules work.
pub(crate) async fn planned_work(request: UserRequest) -> HandlerResult {
    request.require(planned::REQUIRED_ROLE)?;
    request
        .respond_blocking(|request, view| match change_schedule(request, view.site)? {
            Ok(event) => record_and_redirect(request, event, &Url::new(planned::PATH)),
            Err(error) if request.user.is_script() => Err(ErrorPage::invalid(error)),
            Err(error) => {
                let page = planned::page(view, &request.user, &request.form, Some(error));
                let html = Html(layout::full_page(view, &request.user, &page, None));
                Ok((StatusCode::BAD_REQUEST, html).into_response())
            }
        })
        .await
}

/// Stores the change that the form asks for, and returns the event that describes it.
fn change_schedule(request: &UserRequest, site: &Site) -> io::Result<Result<Event, ScheduleError>> {
    let form = &request.form;
    request.app.state.change_schedule(|schedule| {
        let (what, work) = if form.get("do") == "end" {
            ("work_ended", schedule.remove(form.number("id").ok_or(ScheduleError::NoSuchWork)?)?)
        } else {
            let [objects, start, duration, note] =
                ["objects", "start", "duration", "note"].map(|name| form.get(name));
            let entered = WorkForm { objects, start, duration, note };
            ("work_scheduled", schedule.add(entered, &request.user.name, site, now())?)
        };

        let text =
            format!("{} to {}: {}", format_time(work.from), format_time(work.until), work.description());
        Ok(Event::new(now(), Subsystem::WebUi, &work.objects_text(), what, text))
    })
}

/// Handles `POST /dashboard?do=&widget=`, where `do` is the edit. Dashboards are shared by all users.
pub(crate) async fn dashboard(request: UserRequest) -> HandlerResult {
    // The default dashboard is everybody's start page.
    let sets_default = request.url.get("do") == "default";
    request.require(if sets_default { Role::Administrator } else { Role::Operator })?;
    request.respond_blocking(|request, _| edit_dashboard(request)).await
}

fn edit_dashboard(request: &UserRequest) -> HandlerResult {
    let verb = request.url.get("do");
    let widget = request.url.get("widget");
    // The name of a new dashboard is typed into the form.
    let name = request.url.get_or("name", request.form.get("name").trim());

    // The lock is held until the file is written, so that two edits cannot overwrite each other.
    let mut dashboards = request.app.dashboards.lock();
    let edited = dashboards.edited(name, verb, widget).map_err(ErrorPage::invalid)?;
    files::save(&request.app.dashboards_path, &edited)?;
    *dashboards = edited.into();
    drop(dashboards);

    let next_page = match verb {
        "add" => Url::new("/").with("dashboard", name),
        "delete" | "default" => Url::new("/"),
        _ => Url::of("/dashboard", name),
    };
    let event = Event::new(now(), Subsystem::WebUi, name, "dashboard", format!("{verb} {widget}"));
    record_and_redirect(request, event, &next_page)
}

/// Handles `POST /forget?name=`, which forgets targets that were removed permanently. `name` is a target or a
/// file system. Targets that are known to be mounted are kept.
pub(crate) async fn forget(request: UserRequest) -> HandlerResult {
    request.require(Role::Administrator)?;
    request.respond_blocking(forget_targets).await
}

/// Removes targets and their metric history. The URL parameter `name` is one target, or a file system that
/// stands for all its targets. Mounted targets are kept. Fails with "not found" if there is nothing to
/// remove.
fn forget_targets(request: &UserRequest, view: &View<'_>) -> HandlerResult {
    let name = request.url.get("name");
    let named =
        view.site.targets.values().filter(|target| target.name() == name || target.file_system == name);
    // Skip the mounted targets, because the next poll would add them again.
    let missing: Vec<_> = named.filter(|target| target.state != MountState::Mounted).collect();
    if missing.is_empty() {
        return Err(ErrorPage::not_found());
    }

    // Remove the targets from the site, and let `record_and_redirect` publish that, before their history is
    // removed. The recorder writes the history of each target in the published site, so it would otherwise
    // create the files again.
    request.app.state.change(|site| {
        for target in &missing {
            site.targets.remove(target.name());
        }
    });
    let event = Event::new(now(), Subsystem::WebUi, name, "forgotten", String::new());
    let response = record_and_redirect(request, event, &Url::new("/"));

    for target in missing {
        view.history.forget(target.kind, target.name())?;
    }
    response
}
