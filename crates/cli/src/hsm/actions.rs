//! The commands that change the daemon's state: requests, movers, archives and the lock.

use std::io::{self, IsTerminal};
use std::time::Duration;

use coordinatool_base::config::suggest::nearest;
use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::console::{print, print_error};
use coordinatool_cli_common::progress::Countdown;
use coordinatool_cli_common::prompt;
use coordinatool_cli_common::table::columns;
use coordinatool_cli_common::text::count;
use coordinatool_hsm_api::{CancelReport, Lock, Mover, Select};
use coordinatool_http_client::address::segment;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::previewed::PreviewedRequests;
use super::retry_results::BeforeRetry;
use crate::options::common::JsonOption;
use crate::options::hsm::{
    CancelOptions, DrainOptions, FailedRequestsOptions, LimitOptions, MoverOptions, ResumeOptions,
    RetryOptions,
};
use crate::outcome::{CommandError, CommandResult, Outcome, parse_response, print_json};
use crate::output::reports;

/// Timeout for a command. It is long because the daemon processes millions of requests in slices.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(1800);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const CANCEL_PATH: &str = "/api/v1/hsm/cancel";
/// The `progress` of a finished cancel, in thousandths.
const PROGRESS_COMPLETE: u32 = 1000;

/// Prompts for confirmation on the terminal.
fn confirm(question: &str) -> Result<bool, CommandError> {
    if !io::stdin().is_terminal() {
        let text = "cannot prompt for confirmation: standard input is not a terminal; pass -y to proceed \
             without confirmation";
        return Err(CommandError::Usage(text.to_owned()));
    }
    Ok(prompt::confirm(question))
}

/// Polls until `done` returns true, and keeps polling during a restart or a takeover.
/// `done` must be idempotent.
pub(super) async fn wait_until(
    mut done: impl AsyncFnMut() -> Result<bool, ApiError>,
) -> Result<(), CommandError> {
    let mut warned = false;
    loop {
        match done().await {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(error) if error.is_temporary() => {
                if !warned {
                    warned = true;
                    print_error("lost the connection to the HSM daemon; reconnecting");
                }
            }
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Checks that the user gave either filters or `--all`, so that a command never affects every request by
/// accident.
fn require_selection(mut select: Select, all: bool, verb: &str) -> Result<Select, CommandError> {
    if all && !select.is_everything() {
        return Err(CommandError::Usage("--all cannot be combined with files or filters".to_owned()));
    }
    if !all && select.is_everything() {
        return Err(CommandError::Usage(format!(
            "no requests selected to {verb}; pass files, a filter such as --hint or --mover, or --all"
        )));
    }
    select.all = all;
    Ok(select)
}

/// Returns the report of the requests that a cancel would select, with this many examples. Changes nothing.
async fn preview_cancel<T: DeserializeOwned>(
    api: &Api,
    select: &Select,
    examples: usize,
) -> Result<T, ApiError> {
    let body = json!({"select": select, "preview": true, "examples": examples});
    api.post_waiting(CANCEL_PATH, &body, COMMAND_TIMEOUT).await
}

/// Runs `ctool request cancel`. `--wait` has no timeout.
pub async fn cancel(api: &Api, options: CancelOptions) -> CommandResult {
    cancel_with_prompt(api, &options, confirm).await
}

/// Shows the selected requests, and cancels them if `prompt` returns true. Requests that have arrived since
/// the preview are not cancelled. With `--yes`, it cancels all matching requests at once, and with
/// `--dry-run` it only shows them.
pub(super) async fn cancel_with_prompt(
    api: &Api,
    options: &CancelOptions,
    prompt: impl FnOnce(&str) -> Result<bool, CommandError>,
) -> CommandResult {
    let select = cancel_selection(options)?;
    if options.yes {
        let response = send_cancel(api, &select, options.examples).await?;
        return report_and_wait(api, &response, vec![select], options).await;
    }
    if options.dry_run {
        let selected = show_selected(api, &select, options).await?;
        return Ok(if selected == 0 { Outcome::Nothing } else { Outcome::Done });
    }

    // A cancel cannot be undone, so the user sees the selected requests first. Their ids are fetched before
    // the preview is shown, so that no request that arrives after the preview is cancelled.
    let previewed = PreviewedRequests::list(api, &select).await?;
    let selected = show_selected(api, &select, options).await?;
    if selected == 0 {
        return Ok(Outcome::Nothing);
    }
    if !prompt(if selected == 1 { "Cancel it?" } else { "Cancel them?" })? {
        return Ok(Outcome::Usage);
    }

    let selections = previewed.narrow_selection(api, &select).await?;
    let response = cancel_each(api, &selections).await?;
    report_and_wait(api, &response, selections, options).await
}

fn cancel_selection(options: &CancelOptions) -> Result<Select, CommandError> {
    let mut select = options.which.resolve()?;
    if options.waiting || options.running {
        select.running = Some(options.running);
    }
    require_selection(select, options.all, "cancel")
}

/// Cancels the selected requests. Returns the daemon's report, with this many examples.
async fn send_cancel(api: &Api, select: &Select, examples: usize) -> Result<Value, ApiError> {
    let body = json!({"select": select, "preview": false, "examples": examples});
    api.post_waiting(CANCEL_PATH, &body, COMMAND_TIMEOUT).await
}

/// Cancels the requests of several selections, and returns the sum of the daemon's reports.
async fn cancel_each(api: &Api, selections: &[Select]) -> Result<Value, CommandError> {
    // The preview has already shown the examples.
    let examples = 0;
    let mut total = CancelReport { progress: PROGRESS_COMPLETE, ..CancelReport::default() };
    for select in selections {
        let report: CancelReport = parse_response(&send_cancel(api, select, examples).await?)?;
        total.selected += report.selected;
        total.waiting += report.waiting;
        total.running += report.running;
        total.cancelling += report.cancelling;
    }
    Ok(json!(total))
}

/// Prints the report of a cancel. With `--wait`, then waits until no request matches any of the `selections`.
async fn report_and_wait(
    api: &Api,
    response: &Value,
    selections: Vec<Select>,
    options: &CancelOptions,
) -> CommandResult {
    let report: CancelReport = parse_response(response)?;
    if options.plain.json {
        print_json(response)?;
    } else {
        print_cancelled(&report);
    }

    if report.selected == 0 {
        return Ok(Outcome::Nothing);
    }
    if options.wait {
        wait_until_none_matches(api, selections).await?;
    }
    Ok(Outcome::Done)
}

async fn wait_until_none_matches(api: &Api, mut selections: Vec<Select>) -> Result<(), CommandError> {
    let mut countdown = Countdown::start("left to cancel");
    wait_until(async || {
        // Once a selection matches no request, it is not queried again.
        let mut unfinished = Vec::new();
        let mut remaining = 0;
        for select in &selections {
            let examples = 0;
            let report: CancelReport = preview_cancel(api, select, examples).await?;
            if report.selected > 0 {
                remaining += report.selected;
                unfinished.push(select.clone());
            }
        }
        selections = unfinished;

        countdown.update(remaining);
        Ok(remaining == 0)
    })
    .await
}

/// Prints the requests that a cancel would select, and returns their number.
async fn show_selected(api: &Api, select: &Select, options: &CancelOptions) -> Result<u64, CommandError> {
    let response: Value = preview_cancel(api, select, options.examples).await?;
    let report: CancelReport = parse_response(&response)?;
    if options.plain.json {
        print_json(&response)?;
    } else if report.selected == 0 {
        print("no matching requests\n");
    } else {
        print(&reports::cancellation(&report, columns()));
    }
    Ok(report.selected)
}

fn print_cancelled(report: &CancelReport) {
    if report.selected == 0 {
        return print("no matching requests\n");
    }

    print(&format!("cancelled {}", reports::cancellation(report, columns())));
    if report.running > report.cancelling {
        print(
            "a request that is already running continues until its mover stops it; if the mover cannot \
             cancel requests, the request runs to completion\n",
        );
    }
}

/// Sends the API command `verb` (`drain`, `undrain` or `release`) for a mover. With `wait`, also waits until
/// the mover is idle.
pub async fn mover(api: &Api, verb: &str, options: &MoverOptions, wait: bool) -> CommandResult {
    command_mover(api, verb, options, wait).await?;
    Ok(Outcome::Done)
}

/// Implements [`mover`]. Returns the number of requests that the mover is still running, or `None` if it is
/// not connected.
async fn command_mover(
    api: &Api,
    verb: &str,
    options: &MoverOptions,
    wait: bool,
) -> Result<Option<u64>, CommandError> {
    let id = &options.mover;
    let path = format!("/api/v1/hsm/movers/{}/{verb}", segment(id));
    if wait {
        // The command is idempotent, so it can be repeated after a lost connection.
        wait_until(async || post_without_arguments(api, &path).await.map(|()| true)).await?;
        wait_until_idle(api, id).await?;
    } else {
        post_without_arguments(api, &path).await?;
    }

    let running = running(api, id).await?;
    if options.plain.json {
        print_json(&json!({"mover": id, "order": verb, "running": running}))?;
    } else {
        print(&format!("mover {id} {}\n", state_after(verb, running)));
    }
    Ok(running)
}

async fn post_without_arguments(api: &Api, path: &str) -> Result<(), ApiError> {
    api.post_waiting::<Value>(path, &json!({}), COMMAND_TIMEOUT).await.map(drop)
}

async fn wait_until_idle(api: &Api, mover_id: &str) -> Result<(), CommandError> {
    let mut countdown = Countdown::start("still running");
    wait_until(async || {
        let remaining = running(api, mover_id).await?.unwrap_or(0);
        countdown.update(remaining);
        Ok(remaining == 0)
    })
    .await
}

/// Describes a mover after the API command `verb`. `running` is the result of [`running`].
fn state_after(verb: &str, running: Option<u64>) -> String {
    match (verb, running) {
        ("drain", Some(0)) => "is drained and idle".to_owned(),
        ("drain", Some(running)) => format!("is draining; it is still running {}", count(running, "request")),
        ("drain", None) => "is not connected; it will get no requests when it connects".to_owned(),
        ("undrain", _) => "is no longer drained".to_owned(),
        (_, None) => "is not connected, and no longer quarantined or waited for".to_owned(),
        _ => "is no longer quarantined".to_owned(),
    }
}

/// Runs `ctool mover drain`. Scripts stop the mover once `--wait` succeeds, so a mistyped id must not
/// succeed.
pub async fn drain(api: &Api, options: &DrainOptions) -> CommandResult {
    let running = command_mover(api, "drain", &options.mover, options.wait).await?;
    let id = &options.mover.mover;
    if options.wait && !options.allow_absent && running.is_none() {
        print_error(&format!(
            "cannot confirm that mover {id} is idle: no mover with this id is connected; check the id with \
             `ctool mover list`. If the id is wrong, undo the drain with `ctool mover undrain {id}`"
        ));
        return Ok(Outcome::Nothing);
    }
    if running.is_none() && !options.allow_absent {
        print_error(&format!(
            "if {id} is a Lustre server and not a mover, undo this drain with `ctool mover undrain {id}`, \
             and run `ctool ha deactivate {id}` instead"
        ));
    }
    Ok(Outcome::Done)
}

/// Runs `ctool mover undrain`. A mistyped id must not succeed, because the real mover would stay drained.
pub(super) async fn undrain(api: &Api, options: &MoverOptions, allow_absent: bool) -> CommandResult {
    let id = &options.mover;
    if !allow_absent {
        let known = known_mover_ids(api).await?;
        if !known.contains(id) {
            let hint = match nearest(id, known.iter().map(String::as_str)) {
                Some(similar) => format!("did you mean `{similar}`?"),
                None => "check the id with `ctool mover list`".to_owned(),
            };
            print_error(&format!("cannot undrain {id}: no mover has this id; {hint}"));
            return Ok(Outcome::Nothing);
        }
    }
    mover(api, "undrain", options, false).await
}

/// Returns the ids of the movers that are connected or drained, or that the daemon has seen earlier.
async fn known_mover_ids(api: &Api) -> Result<Vec<String>, ApiError> {
    let movers: Vec<Mover> = api.get("/api/v1/hsm/movers").await?;
    let seen = match api.get("/api/v1/hsm/seen-movers").await {
        // An older daemon lacks this route.
        Err(ApiError::Refused { status, .. }) if status.as_u16() == 404 => Vec::new(),
        result => result?,
    };
    Ok(movers.into_iter().map(|mover| mover.id).chain(seen).collect())
}

/// Runs `ctool hsm lock` or `ctool hsm unlock`.
pub async fn set_lock(api: &Api, lock: Lock, plain: JsonOption) -> CommandResult {
    let body = json!({"lock": lock});
    api.post_waiting::<Value>("/api/v1/hsm/lock", &body, COMMAND_TIMEOUT).await?;
    if plain.json {
        print_json(&body)?;
        return Ok(Outcome::Done);
    }
    print(match lock {
        Lock::Unlocked => "unlocked: requests are dispatched again\n",
        Lock::Locked => "locked: no requests are dispatched until `ctool hsm unlock`\n",
        Lock::Quit => "locked: the daemon exits when its running requests have completed\n",
    });
    Ok(Outcome::Done)
}

/// Runs `ctool hsm resume`.
pub async fn resume(api: &Api, options: ResumeOptions) -> CommandResult {
    let id = options.archive_id;
    post_without_arguments(api, &format!("/api/v1/hsm/archives/{id}/resume")).await?;
    if options.plain.json {
        print_json(&json!({"archive_id": id, "order": "resume"}))?;
    } else {
        print(&format!("archive {id} is resumed\n"));
    }
    Ok(Outcome::Done)
}

/// Runs `ctool mover limit`.
pub async fn limit(api: &Api, options: &LimitOptions) -> CommandResult {
    let id = &options.mover.mover;
    let max = options.most.0;
    let path = format!("/api/v1/hsm/movers/{}/limit", segment(id));
    api.post_waiting::<Value>(&path, &json!({"max": max}), COMMAND_TIMEOUT).await?;
    if options.mover.plain.json {
        print_json(&json!({"mover": id, "max": max, "running": running(api, id).await?}))?;
        return Ok(Outcome::Done);
    }

    // A limit may be set before the mover connects, but the id may also be mistyped.
    if running(api, id).await?.is_none() {
        print_error(&format!("no mover with the id {id} is connected; check the id with `ctool mover list`"));
    }
    print(&match max {
        Some(max) => format!("mover {id} is limited to {} at a time\n", count(u64::from(max), "request")),
        None => {
            format!("the limit of mover {id} is removed; the limits in the configuration still apply\n")
        }
    });
    Ok(Outcome::Done)
}

/// Returns the number of requests that a mover is running, or `None` if it is neither connected nor in its
/// grace period.
async fn running(api: &Api, id: &str) -> Result<Option<u64>, ApiError> {
    let movers: Vec<Mover> = api.get("/api/v1/hsm/movers").await?;
    let known = |mover: &&Mover| mover.id == id && (mover.connected || mover.away_until.is_some());
    Ok(movers.iter().find(known).map(|mover| mover.running.sum()))
}

/// Sends the API command `verb` for failed requests. Returns the response and the number of selected
/// requests.
async fn command_failed_requests(
    api: &Api,
    verb: &str,
    select: &Select,
) -> Result<(Value, u64), CommandError> {
    let path = format!("/api/v1/hsm/dead-letters/{verb}");
    let response: Value = api.post_waiting(&path, &json!({"select": select}), COMMAND_TIMEOUT).await?;
    let selected = response["selected"].as_u64().unwrap_or(0);
    Ok((response, selected))
}

/// Runs `ctool request forget`.
pub async fn forget(api: &Api, options: FailedRequestsOptions) -> CommandResult {
    let select = require_selection(options.which.resolve()?, options.all, "forget")?;
    let (response, selected) = command_failed_requests(api, "forget", &select).await?;
    if options.plain.json {
        print_json(&response)?;
    } else if selected == 0 {
        print("no matching failed requests\n");
    } else {
        print(&format!("forgot {}\n", count(selected, "failed request")));
    }
    Ok(if selected == 0 { Outcome::Nothing } else { Outcome::Done })
}

/// Runs `ctool request retry`. With `--wait`, the outcome is a failure unless all requests have succeeded.
pub async fn retry(api: &Api, options: RetryOptions) -> CommandResult {
    let RetryOptions { letters: FailedRequestsOptions { which: filters, all, plain: output }, wait } =
        options;
    let select = require_selection(filters.resolve()?, all, "retry")?;
    if select.user.is_some() {
        return Err(CommandError::Usage(
            "cannot filter failed requests by --user: the daemon does not store their owners".to_owned(),
        ));
    }

    // Save the state of the failed requests first. `--wait` compares their later state with it to find the
    // result of each retry.
    let before = if wait { Some(BeforeRetry::query(api, &select).await?) } else { None };
    let (mut response, selected) = command_failed_requests(api, "retry", &select).await?;

    if output.json {
        // The command prints only one JSON object. If it waits, it prints that object after the wait.
        if selected == 0 || !wait {
            print_json(&response)?;
        }
    } else if selected == 0 {
        print("no matching failed requests\n");
    } else {
        print(&format!("resubmitting {} to the MDT\n", count(selected, "request")));
    }
    if selected == 0 {
        return Ok(Outcome::Nothing);
    }
    let Some(before) = before else { return Ok(Outcome::Done) };

    let results = before.wait_for_results(api).await?;
    results.warn_about_unverified();
    if output.json {
        response["ended"] = json!(results.succeeded);
        response["failed"] = json!(results.failed);
        response["removed"] = json!(results.removed);
        print_json(&response)?;
    } else {
        print(&results.render());
    }
    Ok(if results.failed.is_empty() && results.removed.is_empty() { Outcome::Done } else { Outcome::Failed })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selecting_everything_requires_all() {
        let some = Select { archive_id: Some(1), ..Select::default() };
        assert!(matches!(require_selection(Select::default(), false, "cancel"), Err(CommandError::Usage(_))));
        assert!(matches!(require_selection(some.clone(), true, "cancel"), Err(CommandError::Usage(_))));
        assert_eq!(require_selection(some.clone(), false, "cancel").unwrap(), some);
        assert!(require_selection(Select::default(), true, "cancel").unwrap().all);
    }
}
