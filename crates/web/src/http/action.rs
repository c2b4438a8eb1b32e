//! Handlers that call a manager or daemon on behalf of one user: actions, and lookups of individual HSM
//! requests.

use std::io::{self, ErrorKind};
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect};
use coordinatool_hsm_api::{FileReport, Request as HsmRequest};

use super::api::envelope;
use super::drain::AffectedDaemons;
use super::guard::UserRequest;
use super::live::static_page;
use super::{ErrorPage, HandlerResult};
use crate::actions::{Action, ActionScope};
use crate::auth::digest;
use crate::data_reports::Reports;
use crate::events::{Event, Subsystem};
use crate::pages::action::Preview;
use crate::pages::{self, requests};
use crate::site::daemon::HsmFile;
use crate::time::now;
use crate::url::Url;
use crate::{rule_preview, undelete};

/// These pages have no live updates, so they wait until the daemon's lookup has ended or timed out.
const MAX_WAIT_FOR_PATHS: Duration = Duration::from_secs(10);
const HOLD_NOTICE: &str = "HSM work stays held: the HSM daemon dispatches no requests until the file \
     system is started again, or until you unlock the daemon on the HSM page.";

/// The reason why a confirmed action was not carried out, or may not have been.
#[derive(Debug, thiserror::Error)]
enum SubmitError {
    #[error("No changes were made. Type {expected} to confirm this action.")]
    NotConfirmed { expected: String },
    #[error(
        "No changes were made: the effects of this action have changed since the preview. Review them and \
         confirm again."
    )]
    PreviewOutdated,
    /// A check failed, or the API rejected the action.
    #[error("No changes were made: {}.", .0.to_string().trim_end_matches('.'))]
    Rejected(#[source] io::Error),
    #[error(
        "The file system was not stopped: {}. Confirm again later, or choose \"Stop immediately\". \
         {HOLD_NOTICE}",
        .obstacles.join("; ")
    )]
    NotDrained { obstacles: Vec<String> },
    /// Like `Rejected`, for a stop. The coordinators have already been told to stop dispatching requests.
    #[error("The file system was not stopped ({0}). {HOLD_NOTICE}")]
    StopRejected(#[source] io::Error),
    #[error(
        "No response from {at} ({source}). Check whether the action was carried out before you try again."
    )]
    OutcomeUnknown { at: String, source: io::Error },
}

impl SubmitError {
    /// Classifies the error of the API request. Only a rejection or a refused connection proves that the
    /// action was not carried out.
    fn of_request(action: &Action, error: io::Error) -> Self {
        if !matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::ConnectionRefused) {
            Self::OutcomeUnknown { at: action.address.clone(), source: error }
        } else if action.stops_file_systems() {
            Self::StopRejected(error)
        } else {
            Self::Rejected(error)
        }
    }
}

fn action_from_url(request: &UserRequest) -> Result<Action, ErrorPage> {
    let action = Action::from_url(&request.url, &request.snapshot.site).ok_or_else(ErrorPage::not_found)?;
    request.require(action.verb.required_role)?;
    Ok(action)
}

pub(crate) async fn preview(request: UserRequest) -> HandlerResult {
    show(request, None).await
}

/// Returns a digest of the previewed effects. It is used to detect whether they changed before the user
/// confirmed.
fn fingerprint(consequences: &[String]) -> String {
    digest(&consequences.join("\n"))
}

async fn build_preview(request: &UserRequest, action: &Action) -> io::Result<Preview> {
    let effects = action.consequences(&request.app.apis, &request.user.name, "").await?;
    let fingerprint = if action.has_stable_preview() { Some(fingerprint(&effects)) } else { None };

    // These lines are not part of the fingerprint, because their numbers change constantly. The running HSM
    // requests are checked again before a stop.
    let hsm_effects = AffectedDaemons::of(request, action).await?.consequences(action).await;
    let rule_amount = amounts_of_rule_to_enable(request, action).await?;
    Ok(Preview { consequences: [hsm_effects, effects, rule_amount].concat(), fingerprint })
}

/// Asks the engine to count the rule's files. If the engine is too slow, or its version cannot count them,
/// the amount comes from the rule's last dry run.
async fn amounts_of_rule_to_enable(request: &UserRequest, action: &Action) -> io::Result<Vec<String>> {
    let Some(rule) = action.rule_to_enable() else { return Ok(Vec::new()) };
    let mut reports = Reports::at(&request.app.apis, &action.address)?;
    let cause = match reports.preview(&rule.name, &request.user.name).await {
        Ok(Some(preview)) => return Ok(rule_preview::counted_amounts(&preview)),
        Ok(None) => {
            "The policy engine is still counting the files that the rule matches. Load this page again \
             later."
                .to_owned()
        }
        Err(error) => format!("The policy engine cannot count the matching files now: {error}"),
    };
    Ok(vec![cause, rule_preview::amount(rule)])
}

async fn show(mut request: UserRequest, problem: Option<String>) -> HandlerResult {
    let action = action_from_url(&request)?;
    let preview = build_preview(&request, &action).await;
    if request.user.is_script() {
        return Ok(envelope(preview.map(|preview| preview.consequences)));
    }

    request.look_up_files(action.file().as_slice(), MAX_WAIT_FOR_PATHS).await;

    let code = if problem.is_some() { StatusCode::CONFLICT } else { StatusCode::OK };
    let form = request.form.clone();
    let page = static_page(request, move |view, user| {
        Some(pages::action::page(view, user, &action, &preview, form.get("reason"), problem))
    });
    Ok((code, page.await?).into_response())
}

pub(crate) async fn submit(request: UserRequest) -> HandlerResult {
    let action = action_from_url(&request)?;
    let result = check_and_submit(&request, &action).await;
    if request.user.is_script() {
        return Ok(envelope(result));
    }
    match result {
        Ok(response) if action.scope == ActionScope::Deleted => {
            let result = serde_json::from_value(response).map_err(io::Error::from)?;
            static_page(request, move |_, _| Some(pages::data::undelete::result(&action, &result))).await
        }
        Ok(response) => Ok(Redirect::to(&action.page_after(&response).to_string()).into_response()),
        Err(error) => show(request, Some(error.to_string())).await,
    }
}

/// Carries out a confirmed action, and returns the response of the API. The caller has checked the user's
/// role.
async fn check_and_submit(request: &UserRequest, action: &Action) -> Result<serde_json::Value, SubmitError> {
    let typed_name = request.form.get("typed").trim();
    let reason = request.form.get("reason").trim();
    if let Some(expected) = action.confirmation_name()
        && expected != typed_name
    {
        return Err(SubmitError::NotConfirmed { expected: expected.to_owned() });
    }
    check_preview_is_current(request, action, reason).await?;

    // A stop would break running HSM requests, so the daemons first get a hold, which keeps them from
    // dispatching more. The hold stays if requests are still running, so that they have completed when the
    // user tries again.
    let hsm_daemons = AffectedDaemons::of(request, action).await.map_err(SubmitError::Rejected)?;
    if action.stops_file_systems() {
        let obstacles = hsm_daemons.set_holds().await;
        if !obstacles.is_empty() && !action.skips_hsm_drain {
            return Err(SubmitError::NotDrained { obstacles });
        }
    }

    let result = action.submit(&request.app.apis, &request.user.name, typed_name, reason).await;
    let response = result.map_err(|error| SubmitError::of_request(action, error))?;

    // An HA manager carries out the action in the background, and returns the id of that command. The HSM
    // daemons resume dispatching when a start has succeeded or a stop has failed. After a successful stop,
    // they stay paused.
    if let Some(command_id) = response["command"].as_u64() {
        hsm_daemons.end_holds_after(action, command_id);
    }
    // An HA manager also records the action in its own history. Daemons and policy engines have none.
    if action.scope == ActionScope::Deleted {
        record_undelete(request, action, &response, reason);
    } else if !action.scope.is_ha() {
        record_event(request, action, reason);
    }
    Ok(response)
}

fn record_event(request: &UserRequest, action: &Action, reason: &str) {
    let text = format!("{} {reason}", action.value).trim().to_owned();
    let event = Event::new(now(), Subsystem::Hsm, &action.object(), action.verb.name, text);
    request.app.state.add_events([Event { file: action.file(), ..event.by(&request.user.name) }]);
}

/// The event has no path, because users with the role viewer can read the history, but may not see paths. The
/// engine logs the path and the user.
fn record_undelete(request: &UserRequest, action: &Action, response: &serde_json::Value, reason: &str) {
    let summary = serde_json::from_value(response.clone()).map(|result| undelete::summary(&result));
    let text = format!("{} {reason}", summary.unwrap_or_default()).trim().to_owned();
    let subject = format!("deleted files of {}", action.system_name);
    let event = Event::new(now(), Subsystem::Hsm, &subject, action.verb.name, text);
    request.app.state.add_events([event.by(&request.user.name)]);
}

/// Checks that the action still has the previewed effects, because the form may have been open for hours.
async fn check_preview_is_current(
    request: &UserRequest,
    action: &Action,
    reason: &str,
) -> Result<(), SubmitError> {
    // If the action stops file systems, run its dry run even if the user saw no preview. Otherwise the
    // coordinators could stop dispatching requests for an action that the manager then rejects.
    let previewed = request.form.get("seen").trim();
    if previewed.is_empty() && !action.stops_file_systems() {
        return Ok(());
    }

    let result = action.consequences(&request.app.apis, &request.user.name, reason).await;
    let effects = result.map_err(SubmitError::Rejected)?;
    if !previewed.is_empty() && fingerprint(&effects) != previewed {
        return Err(SubmitError::PreviewOutdated);
    }
    Ok(())
}

/// Handles `GET /requests?name=FS`, which lists HSM requests. With `fid`, it shows the requests of one file
/// and why they are queued.
pub(crate) async fn requests(request: UserRequest) -> HandlerResult {
    let daemon = request.snapshot.site.hsm_of(request.url.get("name"));
    let (address, _) = daemon.ok_or_else(ErrorPage::not_found)?;
    let address = address.to_owned();

    if request.url.get("fid").trim().is_empty() {
        request_list(request, &address).await
    } else {
        file_status(request, address).await
    }
}

async fn request_list(mut request: UserRequest, daemon_address: &str) -> HandlerResult {
    let mut daemon = request.app.apis.connection(daemon_address)?;
    let query = Url::new("/api/v1/hsm/requests")
        .with_parameters_from(&["action", "archive_id", "mover"], &request.url)
        .with("limit", requests::MAX_LISTED_REQUESTS);
    let mut list: Vec<HsmRequest> = daemon.get(&query.to_string()).await.map_err(daemon_error_page)?;
    list.sort_by_key(|listed| listed.queued);

    let visible = request.with_view(|view| requests::visible_files(view, &list));
    request.look_up_files(&visible, MAX_WAIT_FOR_PATHS).await;
    static_page(request, move |view, _| Some(requests::list(view, &list))).await
}

async fn file_status(mut request: UserRequest, daemon_address: String) -> HandlerResult {
    let mut daemon = request.app.apis.connection(&daemon_address)?;
    let query = Url::new("/api/v1/hsm/explain").with("fid", request.url.get("fid").trim());
    let report: FileReport = daemon.get(&query.to_string()).await.map_err(daemon_error_page)?;

    let file = HsmFile::new(request.url.get("name"), report.fid);
    request.look_up_files(&[file], MAX_WAIT_FOR_PATHS).await;
    static_page(request, move |view, _| Some(requests::file(view, &daemon_address, &report))).await
}

fn daemon_error_page(error: io::Error) -> ErrorPage {
    match error.kind() {
        ErrorKind::InvalidInput => ErrorPage::invalid(error),
        _ => ErrorPage(StatusCode::BAD_GATEWAY, format!("The HSM daemon is not responding: {error}")),
    }
}
