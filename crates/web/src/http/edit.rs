//! Forms that change what the page itself keeps.

use axum::response::{IntoResponse, Redirect};

use super::guard::Call;
use super::{Answer, Problem};
use crate::address::Address;
use crate::alerts::Silence;
use crate::auth::Role;
use crate::events::{Event, Part};
use crate::files;
use crate::site::target::State;
use crate::time::{DAY, now};

/// Records who did it, and leads to a page that shows it already.
fn done(call: &Call, event: Event, page: &Address) -> Answer {
    call.app.state.tell([event.by(&call.user.name)]);
    call.app.state.publish();
    Ok(Redirect::to(&page.to_string()).into_response())
}

/// `/alert?key=`, with `do`: `acknowledge`, `undo`, or seconds to mute it for.
pub async fn alert(call: Call) -> Answer {
    call.require(Role::Operator)?;
    call.work(|call, view| {
        let alert = view
            .alerts
            .iter()
            .find(|alert| alert.key == call.address.get("key"))
            .ok_or_else(Problem::not_found)?;
        let note = call.form.get("note").to_owned();
        let silence =
            |muted_until| Some(Silence { by: call.user.name.clone(), note: note.clone(), muted_until });
        let (what, silence) = match (call.form.get("do"), call.form.number::<u64>("do")) {
            ("acknowledge", _) => ("acknowledged", silence(None)),
            ("undo", _) => ("reopened", None),
            (_, Some(seconds)) if seconds <= 366 * DAY => ("muted", silence(Some(now() + seconds))),
            _ => return Err(Problem::invalid("do: acknowledge, undo, or seconds up to a year")),
        };
        call.app.state.silence(&alert.key, silence)?;
        let text = if note.is_empty() { alert.text.clone() } else { format!("{note} ({})", alert.text) };
        done(call, Event::new(now(), alert.part, &alert.subject, what, text), &Address::new("/alerts"))
    })
    .await
}

/// `/dashboard?do=&widget=`, with `name` there or in the form.
pub async fn dashboard(call: Call) -> Answer {
    call.require(if call.address.get("do") == "default" { Role::Administrator } else { Role::Operator })?;
    call.work(|call, _| {
        let [verb, widget, named] = ["do", "widget", "name"].map(|name| call.address.get(name));
        let name = if named.is_empty() { call.form.get("name").trim() } else { named };
        let mut dashboards = call.app.dashboards.lock();
        let edited = dashboards.edited(name, verb, widget).map_err(Problem::invalid)?;
        files::save(&call.app.dashboards_path, &edited)?;
        *dashboards = edited.into();
        drop(dashboards);
        let page = match verb {
            "add" => Address::new("/").with("dashboard", name),
            "delete" | "default" => Address::new("/"),
            _ => Address::of("/dashboard", name),
        };
        done(call, Event::new(now(), Part::Page, name, "dashboard", format!("{verb} {widget}")), &page)
    })
    .await
}

/// `/forget?name=`: a target that is gone for good, or all such of a file system.
pub async fn forget(call: Call) -> Answer {
    call.require(Role::Administrator)?;
    call.work(|call, view| {
        let name = call.address.get("name");
        let meant =
            view.site.targets.values().filter(|target| target.name() == name || target.file_system == name);
        let gone: Vec<_> = meant.filter(|target| target.state != State::Mounted).collect();
        gone.first().ok_or_else(Problem::not_found)?;
        call.app.state.change(|site| gone.iter().for_each(|target| drop(site.targets.remove(target.name()))));
        // First, so that their history is not begun anew.
        let answer =
            done(call, Event::new(now(), Part::Page, name, "forgotten", String::new()), &Address::new("/"));
        gone.iter().try_for_each(|target| view.history.forget(target.kind, target.name()))?;
        answer
    })
    .await
}
