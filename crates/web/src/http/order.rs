//! What is asked of a manager or daemon for one person: orders, and questions about single requests.

use std::io::{self, ErrorKind};

use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect};

use super::drain::Coordinators;
use super::export::envelope;
use super::guard::Call;
use super::live::still;
use super::{Answer, Problem};
use crate::address::Address;
use crate::auth::digest;
use crate::events::{Event, Part};
use crate::orders::Order;
use crate::pages::order::Preview;
use crate::pages::{self, requests};
use crate::time::now;

const LOCK_STAYS: &str =
    "A locked coordinator stays so until the next start, or until you unlock it under HSM.";

fn order_of(call: &Call) -> Result<Order, Problem> {
    let order = Order::of(&call.address, &call.snapshot.site).ok_or_else(Problem::not_found)?;
    call.require(order.verb.needs)?;
    Ok(order)
}

pub async fn preview(call: Call) -> Answer {
    show(call, None).await
}

/// Of the consequences that somebody has seen.
fn fingerprint(consequences: &[String]) -> String {
    digest(&consequences.join("\n"))
}

async fn foresee(call: &Call, order: &Order) -> io::Result<Preview> {
    let of_manager = order.consequences(&call.app.apis, &call.user.name, "").await?;
    // How many requests run changes all the time, and is looked at again before a stop.
    let of_hsm = Coordinators::of(call, order).await?.consequences(order).await;
    let seen = order.is_steady().then(|| fingerprint(&of_manager));
    Ok(Preview { consequences: [of_hsm, of_manager].concat(), seen })
}

async fn show(call: Call, problem: Option<String>) -> Answer {
    let order = order_of(&call)?;
    let preview = foresee(&call, &order).await.map_err(|error| error.to_string());
    if call.user.form_token.is_none() {
        return Ok(envelope(preview.map(|preview| preview.consequences)));
    }
    let code = if problem.is_some() { StatusCode::CONFLICT } else { StatusCode::OK };
    let form = call.form.clone();
    let page = still(call, move |view, user| {
        Some(pages::order::page(view, user, &order, &preview, form.get("reason"), problem))
    });
    Ok((code, page.await?).into_response())
}

pub async fn give(call: Call) -> Answer {
    let order = order_of(&call)?;
    let given = check_and_give(&call, &order).await;
    match given {
        _ if call.user.form_token.is_none() => Ok(envelope(given)),
        Ok(answer) => Ok(Redirect::to(&order.page_after(&answer).to_string()).into_response()),
        Err(why) => show(call, Some(why)).await,
    }
}

async fn check_and_give(call: &Call, order: &Order) -> Result<serde_json::Value, String> {
    let apis = &call.app.apis;
    let person = &call.user.name;
    let [typed, reason, seen] = ["typed", "reason", "seen"].map(|field| call.form.get(field).trim());
    if let Some(name) = order.to_type().filter(|name| *name != typed) {
        return Err(format!("Nothing was done: this is confirmed by typing {name}."));
    }
    let nothing =
        |error: io::Error| format!("Nothing was done: {}.", error.to_string().trim_end_matches('.'));
    // A form may have been open for hours; and nothing is locked for an order that the manager refuses.
    if !seen.is_empty() || order.stops() {
        let now = order.consequences(apis, person, reason).await.map_err(nothing)?;
        if !seen.is_empty() && fingerprint(&now) != seen {
            return Err("Nothing was done: what follows from it has changed since you looked.".to_owned());
        }
    }
    let coordinators = Coordinators::of(call, order).await.map_err(nothing)?;
    let obstacles = if order.stops() { coordinators.lock().await } else { Vec::new() };
    if !obstacles.is_empty() && !order.is_urgent {
        return Err(format!(
            "Nothing is stopped yet: {}. Confirm again later, or choose \"At once\". {LOCK_STAYS}",
            obstacles.join("; ")
        ));
    }
    let answer = order.give(apis, person, typed, reason).await.map_err(|error| match error.kind() {
        ErrorKind::InvalidInput | ErrorKind::ConnectionRefused if order.stops() => {
            format!("Nothing was stopped ({error}). {LOCK_STAYS}")
        }
        ErrorKind::InvalidInput | ErrorKind::ConnectionRefused => nothing(error),
        _ => {
            format!("{} has not answered ({error}). See whether it was done before you try again.", order.at)
        }
    })?;
    if let Some(command) = answer["command"].as_u64().filter(|_| order.starts()) {
        tokio::spawn(coordinators.unlock_after(order.at.clone(), command));
    }
    // A manager has it in its own history.
    if !order.scope.is_ha() {
        let text = format!("{} {reason}", order.value).trim().to_owned();
        call.app.state.tell([Event::new(now(), Part::Hsm, &order.name, order.verb.name, text).by(person)]);
    }
    Ok(answer)
}

/// `/requests?name=FS`, with `fid` for those of one file and why they wait.
pub async fn requests(call: Call) -> Answer {
    let daemon = call.snapshot.site.hsm().find(|(_, status)| status.fsname == call.address.get("name"));
    let at = daemon.ok_or_else(Problem::not_found)?.0.to_owned();
    let mut connection = call.app.apis.connection(&at)?;
    let failed = |error: io::Error| match error.kind() {
        ErrorKind::InvalidInput => Problem::invalid(error.to_string()),
        _ => Problem(StatusCode::BAD_GATEWAY, format!("The HSM daemon does not answer: {error}")),
    };
    let fid = call.address.get("fid").trim();
    if fid.is_empty() {
        let path =
            Address::new("/api/v1/hsm/requests").taking(&["action", "archive_id", "mover"], &call.address);
        let list = connection.get(&path.with("limit", requests::MOST).to_string()).await.map_err(failed)?;
        still(call, move |view, _| Some(requests::list(view, list))).await
    } else {
        let report = connection
            .get(&Address::new("/api/v1/hsm/explain").with("fid", fid).to_string())
            .await
            .map_err(failed)?;
        still(call, move |view, _| Some(requests::file(view, &at, &report))).await
    }
}
