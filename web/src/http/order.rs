//! What is asked of a manager or daemon for one person: orders, and questions about single requests.

use std::io::{self, ErrorKind};

use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect};

use super::export::envelope;
use super::guard::Call;
use super::live::still;
use super::{Answer, Problem};
use crate::address::Address;
use crate::events::{Event, Part};
use crate::orders::Order;
use crate::pages::{self, order::fingerprint, requests};
use crate::time::now;

fn order_of(call: &Call) -> Result<Order, Problem> {
    let order = Order::of(&call.address, &call.snapshot.site).ok_or_else(Problem::not_found)?;
    call.require(order.verb.needs)?;
    Ok(order)
}

pub async fn preview(call: Call) -> Answer {
    show(call, None).await
}

async fn show(call: Call, problem: Option<String>) -> Answer {
    let order = order_of(&call)?;
    let consequences =
        order.consequences(&call.app.apis, &call.user.name).await.map_err(|error| error.to_string());
    if call.user.form_token.is_none() {
        return Ok(envelope(consequences));
    }
    let code = if problem.is_some() { StatusCode::CONFLICT } else { StatusCode::OK };
    let form = call.form.clone();
    let page = still(call, move |view, user| {
        Some(pages::order::page(view, user, &order, &consequences, form.get("reason"), problem))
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
    let (apis, person) = (&call.app.apis, &call.user.name);
    let [typed, reason, seen] = ["typed", "reason", "seen"].map(|field| call.form.get(field).trim());
    if let Some(name) = order.to_type().filter(|name| *name != typed) {
        return Err(format!("Nothing was done: this is confirmed by typing {name}."));
    }
    // A form may have been open for hours.
    if !seen.is_empty() && !order.consequences(apis, person).await.is_ok_and(|now| fingerprint(&now) == seen)
    {
        return Err("Nothing was done: what follows from it has changed since you looked.".to_owned());
    }
    let answer = order.give(apis, person, typed, reason).await.map_err(|error| match error.kind() {
        ErrorKind::InvalidInput | ErrorKind::ConnectionRefused => format!("Nothing was done: {error}."),
        _ => {
            format!("{} has not answered ({error}). See whether it was done before you try again.", order.at)
        }
    })?;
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
