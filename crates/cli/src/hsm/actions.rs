//! The commands that change the daemon's state: requests, movers, archives and the lock.

use std::io::{self, BufRead, IsTerminal};
use std::time::Duration;

use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::console::{print, print_error};
use coordinatool_cli_common::progress::Countdown;
use coordinatool_cli_common::table::columns;
use coordinatool_cli_common::text::{count, now};
use coordinatool_hsm_core::ops::{CancelReport, DeadLetter, Lock, Mover, Select};
use coordinatool_http_client::address::segment;
use serde_json::{Value, json};

use super::options::{
    CancelOptions, DrainOptions, LettersOptions, LimitOptions, MoverOptions, Plain, ResumeOptions,
    RetryOptions,
};
use super::selection::query;
use super::{Outcome, Run, Stop, parse_response, print_json};
use crate::hsm::render;

/// Timeout for a command. It is long because the daemon processes millions of requests in slices.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(1800);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Prompts for confirmation on the terminal.
fn confirm(question: &str) -> Result<bool, Stop> {
    if !io::stdin().is_terminal() {
        let text = "cannot prompt for confirmation: standard input is not a terminal; pass -y to proceed \
             without confirmation";
        return Err(Stop::Usage(text.to_owned()));
    }
    print(question);
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer).map_err(|error| Stop::Failed(error.to_string()))?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

/// Polls until `done` returns true, and keeps polling during a restart or a takeover.
/// `done` must be idempotent.
async fn wait_until(mut done: impl AsyncFnMut() -> Result<bool, ApiError>) -> Result<(), Stop> {
    let mut warned = false;
    loop {
        match done().await {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(error) if error.is_temporary() => {
                if !std::mem::replace(&mut warned, true) {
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
fn require_selection(mut select: Select, all: bool, verb: &str) -> Result<Select, Stop> {
    if all && !select.is_everything() {
        return Err(Stop::Usage("--all cannot be combined with files or filters".to_owned()));
    }
    if !all && select.is_everything() {
        return Err(Stop::Usage(format!(
            "no requests selected to {verb}; pass files, a filter such as --hint or --mover, or --all"
        )));
    }
    select.all = all;
    Ok(select)
}

async fn send_cancel(api: &Api, select: &Select, preview: bool, examples: usize) -> Result<Value, Stop> {
    let body = json!({"select": select, "preview": preview, "examples": examples});
    Ok(api.post_waiting("/api/v1/hsm/cancel", &body, COMMAND_TIMEOUT).await?)
}

fn describe(report: &CancelReport) -> String {
    let mut text = format!(
        "{}: {} queued, {} running",
        count(report.selected, "request"),
        report.waiting,
        report.running
    );
    if report.cancelling > 0 {
        text.push_str(&format!(" ({} of them are already being cancelled)", report.cancelling));
    }
    text.push('\n');
    if !report.examples.is_empty() {
        text.push_str(&render::requests(&report.examples, columns()));
        let more = report.selected.saturating_sub(report.examples.len() as u64);
        if more > 0 {
            text.push_str(&format!("and {more} more\n"));
        }
    }
    text
}

/// Runs `ctool request cancel`.
pub async fn cancel(api: &Api, options: CancelOptions) -> Run {
    let mut select = options.which.resolve()?;
    if options.waiting || options.running {
        select.running = Some(options.running);
    }
    let select = require_selection(select, options.all, "cancel")?;
    let json = options.plain.json;
    if !options.yes {
        let value = send_cancel(api, &select, true, options.examples).await?;
        let report: CancelReport = parse_response(&value)?;
        match json {
            true => print_json(&value)?,
            false if report.selected == 0 => print("no matching requests\n"),
            false => print(&describe(&report)),
        }
        if report.selected == 0 {
            return Ok(Outcome::Nothing);
        }
        if options.dry_run {
            return Ok(Outcome::Done);
        }
        if !confirm(&format!("Cancel {}? [y/N] ", if report.selected == 1 { "it" } else { "them" }))? {
            print("aborted; no changes were made\n");
            return Ok(Outcome::Usage);
        }
    }
    let value = send_cancel(api, &select, false, if options.yes { options.examples } else { 0 }).await?;
    let report: CancelReport = parse_response(&value)?;
    if json {
        print_json(&value)?;
    } else if report.selected == 0 {
        print("no matching requests\n");
    } else {
        print(&format!("cancelled {}", describe(&report)));
        if report.running > report.cancelling {
            print(
                "running requests end when their movers stop them; a mover that cannot cancel runs \
                 them to completion\n",
            );
        }
    }
    if report.selected == 0 {
        return Ok(Outcome::Nothing);
    }
    if options.wait {
        let body = json!({"select": select, "preview": true, "examples": 0});
        let mut countdown = Countdown::start("left to cancel");
        wait_until(async || {
            let remaining: CancelReport =
                api.post_waiting("/api/v1/hsm/cancel", &body, COMMAND_TIMEOUT).await?;
            countdown.update(remaining.selected);
            Ok(remaining.selected == 0)
        })
        .await?;
    }
    Ok(Outcome::Done)
}

/// Sends the API command `verb` (`drain`, `undrain` or `release`) for a mover. With `wait`, also waits until
/// the mover is idle.
pub async fn mover(api: &Api, verb: &str, options: &MoverOptions, wait: bool) -> Run {
    command_mover(api, verb, options, wait).await?;
    Ok(Outcome::Done)
}

/// Implements [`mover`]. Returns the number of requests that the mover is still running, or `None` if it is not
/// connected.
async fn command_mover(
    api: &Api,
    verb: &str,
    options: &MoverOptions,
    wait: bool,
) -> Result<Option<u64>, Stop> {
    let path = format!("/api/v1/hsm/movers/{}/{verb}", segment(&options.mover));
    let order = async || api.post_waiting::<Value>(&path, &json!({}), COMMAND_TIMEOUT).await;
    if !wait {
        order().await?;
    } else {
        // The command is idempotent, so it can be repeated after a lost connection.
        wait_until(async || order().await.map(|_| true)).await?;
        let mut countdown = Countdown::start("still running");
        wait_until(async || {
            let remaining = running(api, &options.mover).await?.unwrap_or(0);
            countdown.update(remaining);
            Ok(remaining == 0)
        })
        .await?;
    }
    let running = running(api, &options.mover).await?;
    if options.plain.json {
        print_json(&json!({"mover": options.mover, "order": verb, "running": running}))?;
        return Ok(running);
    }
    let id = &options.mover;
    let text = match (verb, running) {
        ("drain", Some(0)) => format!("mover {id} is drained and idle"),
        ("drain", Some(running)) => {
            format!("mover {id} is draining; it is still running {}", count(running, "request"))
        }
        ("drain", None) => format!("mover {id} is not connected; it will get no requests when it connects"),
        ("undrain", _) => format!("mover {id} is no longer drained"),
        _ => format!("mover {id} is no longer quarantined"),
    };
    print(&format!("{text}\n"));
    Ok(running)
}

/// Runs `ctool mover drain`. Scripts stop the mover once `--wait` succeeds, so a mistyped id must not succeed.
pub async fn drain(api: &Api, options: &DrainOptions) -> Run {
    let running = command_mover(api, "drain", &options.mover, options.wait).await?;
    let id = &options.mover.mover;
    if options.wait && !options.allow_absent && running.is_none() {
        print_error(&format!(
            "cannot confirm that mover {id} is idle: no mover with this id is connected; check the id with \
             `ctool mover list`, and undo a mistake with `ctool mover undrain {id}`"
        ));
        return Ok(Outcome::Nothing);
    }
    Ok(Outcome::Done)
}

/// Runs `ctool hsm lock` or `ctool hsm unlock`.
pub async fn set_lock(api: &Api, lock: Lock, plain: Plain) -> Run {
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
pub async fn resume(api: &Api, options: ResumeOptions) -> Run {
    let id = options.archive_id;
    api.post_waiting::<Value>(&format!("/api/v1/hsm/archives/{id}/resume"), &json!({}), COMMAND_TIMEOUT)
        .await?;
    match options.plain.json {
        true => print_json(&json!({"archive_id": id, "order": "resume"}))?,
        false => print(&format!("archive {id} is resumed\n")),
    }
    Ok(Outcome::Done)
}

/// Runs `ctool mover limit`.
pub async fn limit(api: &Api, options: &LimitOptions) -> Run {
    let id = &options.mover.mover;
    let most = options.most.0;
    let path = format!("/api/v1/hsm/movers/{}/limit", segment(id));
    api.post_waiting::<Value>(&path, &json!({"max": most}), COMMAND_TIMEOUT).await?;
    if options.mover.plain.json {
        print_json(&json!({"mover": id, "max": most, "running": running(api, id).await?}))?;
        return Ok(Outcome::Done);
    }
    print(&match most {
        Some(most) => format!("mover {id} is limited to {} at a time\n", count(u64::from(most), "request")),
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
async fn command_failed_requests(api: &Api, verb: &str, select: &Select) -> Result<(Value, u64), Stop> {
    let path = format!("/api/v1/hsm/dead-letters/{verb}");
    let answer: Value = api.post_waiting(&path, &json!({"select": select}), COMMAND_TIMEOUT).await?;
    let selected = answer["selected"].as_u64().unwrap_or(0);
    Ok((answer, selected))
}

/// Runs `ctool request forget`.
pub async fn forget(api: &Api, options: LettersOptions) -> Run {
    let select = require_selection(options.which.resolve()?, options.all, "forget")?;
    let (answer, selected) = command_failed_requests(api, "forget", &select).await?;
    if options.plain.json {
        print_json(&answer)?;
    } else if selected == 0 {
        print("no matching failed requests\n");
    } else {
        print(&format!("forgot {}\n", count(selected, "failed request")));
    }
    Ok(if selected == 0 { Outcome::Nothing } else { Outcome::Done })
}

/// The state of a failed request that is being retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RetryState {
    InProgress,
    /// The request failed again, or the MDT rejected it.
    Failed,
}

/// Compares a failed request before and after the retry command.
fn retry_state(before: &DeadLetter, now: &DeadLetter) -> RetryState {
    let over = !now.trying && !now.asking && now.retry.is_none();
    if over && (now.failures > before.failures || now.refused.is_some()) {
        RetryState::Failed
    } else {
        RetryState::InProgress
    }
}

/// Runs `ctool request retry`. With `--wait`, the outcome is a failure if any request failed again.
pub async fn retry(api: &Api, options: RetryOptions) -> Run {
    let RetryOptions { letters: options, wait } = options;
    let select = require_selection(options.which.resolve()?, options.all, "retry")?;
    if select.user.is_some() {
        return Err(Stop::Usage(
            "cannot filter failed requests by --user: the daemon does not store their owners".to_owned(),
        ));
    }
    let fetch_failed = async |trying: bool| -> Result<Vec<DeadLetter>, ApiError> {
        let more = if trying { vec![("trying", "true".to_owned())] } else { Vec::new() };
        let which = Select { all: false, ..select.clone() };
        api.get(&format!("/api/v1/hsm/dead-letters{}", query(&which, &more))).await
    };
    let before = if wait { fetch_failed(false).await? } else { Vec::new() };
    let (mut answer, selected) = command_failed_requests(api, "retry", &select).await?;
    if selected == 0 {
        match options.plain.json {
            true => print_json(&answer)?,
            false => print("no matching failed requests\n"),
        }
        return Ok(Outcome::Nothing);
    }
    if !options.plain.json {
        print(&format!("resubmitting {} to the MDT\n", count(selected, "request")));
    } else if !wait {
        print_json(&answer)?;
    }
    if !wait {
        return Ok(Outcome::Done);
    }
    let same = |one: &DeadLetter, other: &DeadLetter| {
        (one.fid, &one.action, one.archive_id) == (other.fid, &other.action, other.archive_id)
    };
    let mut failed: Vec<DeadLetter> = Vec::new();
    let mut countdown = Countdown::start("still being retried");
    wait_until(async || {
        let now = fetch_failed(true).await?;
        let found = before.iter().filter_map(|old| Some((old, now.iter().find(|new| same(old, new))?)));
        let states: Vec<(RetryState, &DeadLetter)> =
            found.map(|(old, new)| (retry_state(old, new), new)).collect();
        let remaining = states.iter().filter(|(state, _)| *state == RetryState::InProgress).count();
        countdown.update(remaining as u64);
        if remaining > 0 {
            return Ok(false);
        }
        failed = states.into_iter().map(|(_, letter)| letter.clone()).collect();
        Ok(true)
    })
    .await?;
    drop(countdown);
    let succeeded = before.len() - failed.len();
    if options.plain.json {
        answer["ended"] = json!(succeeded);
        answer["failed"] = json!(failed);
        print_json(&answer)?;
    } else {
        print(&format!("{} succeeded\n", count(succeeded as u64, "request")));
        if !failed.is_empty() {
            print(&format!("{} failed again:\n{}", failed.len(), render::letters(&failed, now(), columns())));
        }
    }
    Ok(if failed.is_empty() { Outcome::Done } else { Outcome::Failed })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_failure_is_distinguished_from_a_running_retry() {
        let before = DeadLetter { failures: 2, ..DeadLetter::default() };
        let state = |change: fn(&mut DeadLetter)| {
            let mut now = before.clone();
            change(&mut now);
            retry_state(&before, &now)
        };
        assert_eq!(state(|_| ()), RetryState::InProgress, "the retry has not started yet");
        assert_eq!(state(|now| now.trying = true), RetryState::InProgress);
        assert_eq!(state(|now| now.asking = true), RetryState::InProgress);
        let planned = |now: &mut DeadLetter| (now.failures, now.retry) = (3, Some(1));
        assert_eq!(state(planned), RetryState::InProgress, "an automatic retry is scheduled");
        assert_eq!(state(|now| now.failures = 3), RetryState::Failed);
        assert_eq!(state(|now| now.refused = Some(22)), RetryState::Failed);
    }

    #[test]
    fn selecting_everything_requires_all() {
        let some = Select { archive_id: Some(1), ..Select::default() };
        assert!(matches!(require_selection(Select::default(), false, "cancel"), Err(Stop::Usage(_))));
        assert!(matches!(require_selection(some.clone(), true, "cancel"), Err(Stop::Usage(_))));
        assert_eq!(require_selection(some.clone(), false, "cancel").unwrap(), some);
        assert!(require_selection(Select::default(), true, "cancel").unwrap().all);
    }
}
