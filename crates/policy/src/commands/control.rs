//! `ctool policy run`, `scan`, `pause`, `resume`, `enable`, `disable` and `empty-quarantine`.

use std::time::{Duration, Instant};

use coordinatool_cli_common::console::{print_error, say};
use coordinatool_cli_common::policy::{
    EmptyQuarantineOptions, EngineOptions, RuleOptions, RunOptions, ScanOptions, WaitOptions,
};
use coordinatool_cli_common::progress::Bar;
use coordinatool_cli_common::prompt::{confirm, is_interactive};
use coordinatool_cli_common::text::{one_line, span};
use coordinatool_policy_api::rule::{Blocked, Mode, RunEnd, RunReport};
use coordinatool_policy_api::status::Status;
use coordinatool_policy_api::time::Timestamp;
use serde::Serialize;
use serde_json::json;

use super::engine::{Engine, find_rule};
use super::output::{amount, print_json, warn};
use super::site::load_policy;
use super::status::{describe_index, describe_run};
use super::{Exit, Result};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Sends a command for one rule or for the whole engine.
pub(super) fn send(verb: &str, rule: Option<&str>, options: &EngineOptions) -> Result<Exit> {
    let engine = Engine::new(options)?;
    let reply = match rule {
        Some(name) => engine.send(verb, Some(find_rule(&engine.active_status()?, name)?), &json!({}))?,
        None => engine.send(verb, None, &json!({}))?,
    };
    print_json_or_text(options, &reply, &reply.message);
    Ok(Exit::Success)
}

pub(super) fn enable(RuleOptions { rule: name, engine: options }: &RuleOptions) -> Result<Exit> {
    let engine = Engine::new(options)?;
    let status = engine.active_status()?;
    let running = find_rule(&status, name)?;
    let file = options.common.policy.as_deref();

    // Approve the rule as the policy file defines it, because that is the version that `preview` shows. If
    // the engine has loaded a different version, the approval must not apply to it.
    let definition = if file.is_some() || (options.socket.is_none() && options.remote.server.is_none()) {
        let policy = load_policy(file)?.policy;
        let rule = policy.rules.iter().find(|rule| rule.name == *name);
        policy.definition(
            rule.ok_or_else(|| format!("the policy file no longer has the rule {name}; reload the engine"))?,
        )
    } else {
        running.state.definition.clone()
    };

    let reply = engine.send("enable", Some(running), &json!({ "definition": definition }))?;
    print_json_or_text(options, &reply, &format!("{} Its action: {}.", reply.message, running.description));
    Ok(Exit::Success)
}

pub(super) fn empty_quarantine(
    EmptyQuarantineOptions { rule, yes }: &EmptyQuarantineOptions,
) -> Result<Exit> {
    if !yes {
        let status = Engine::new(&rule.engine)?.active_status()?;
        let purge = find_rule(&status, &rule.rule)?.state.purge.as_ref();
        let counted = amount(purge.map(|purge| purge.quarantined).unwrap_or_default());
        let files = format!("all files in the quarantine ({counted} at the last count)");
        if !is_interactive() {
            return Err(
                Exit::Usage.because(format!("this would delete {files} for good; confirm with --yes"))
            );
        }
        if !confirm(&format!("Delete {files} for good?")) {
            return Err(Exit::Failure.because("nothing was deleted"));
        }
    }
    send("empty-quarantine", Some(&rule.rule), &rule.engine)
}

pub(super) fn scan(ScanOptions { waiting, engine: options }: &ScanOptions) -> Result<Exit> {
    let engine = Engine::new(options)?;
    let reply = engine.send("scan", None, &json!({}))?;
    print_json_or_text(options, &reply, &reply.message);

    let Some(waiter) = Waiter::if_requested(&engine, waiting) else { return Ok(Exit::Success) };
    loop {
        let status = waiter.next_status()?;
        let index = status.index.unwrap_or_default();
        waiter.show_progress(&describe_index(&index, status.time));
        let Some(scan) = index.completed_scan.as_ref().filter(|scan| Some(scan.requests) >= reply.request)
        else {
            continue;
        };

        let duration = span(scan.ended.unwrap_or(status.time).since(scan.started));
        print_json_or_text(options, &index, &format!("Scanned {} entries in {duration}.", scan.entries));
        if let Some(error) = &index.last_error {
            warn(&format!("not all files could be read: {error}"));
        }
        return Ok(Exit::success_if(index.unreadable == 0));
    }
}

/// Requests a run of one rule or of all, and with `--wait` waits for their results.
pub(super) fn run(RunOptions { waiting, rules: selection }: &RunOptions) -> Result<Exit> {
    let options = &selection.engine;
    let engine = Engine::new(options)?;
    let status = engine.active_status()?;
    let rules = match &selection.rule {
        Some(name) => std::slice::from_ref(find_rule(&status, name)?),
        None if status.rules.is_empty() => {
            return Err(Exit::NoMatch.because("the running policy has no rules"));
        }
        None => &status.rules,
    };

    // A rule that cannot run, such as a paused one, does not keep the others from running.
    let mut runs = Vec::new();
    for rule in rules {
        match engine.send("run", Some(rule), &json!({})) {
            Ok(reply) => {
                print_json_or_text(options, &reply, &reply.message);
                // The reply to `run` always has a request number.
                let request_number = reply.request.unwrap_or_default();
                runs.push(AwaitedRun::new(&rule.name, request_number));
            }
            Err(error) => print_error(&error.message),
        }
    }

    let were_all_accepted = runs.len() == rules.len();
    let mut has_succeeded = were_all_accepted;
    if let Some(waiter) = Waiter::if_requested(&engine, waiting) {
        has_succeeded &= wait_for_runs(runs, &waiter, options)?;
    }
    Ok(Exit::success_if(has_succeeded))
}

/// Prints the report of each run when it ends. Returns whether all have succeeded.
fn wait_for_runs(
    mut runs: Vec<AwaitedRun<'_>>,
    waiter: &Waiter<'_>,
    options: &EngineOptions,
) -> Result<bool> {
    let mut have_succeeded = true;
    while !runs.is_empty() {
        let status = waiter.next_status()?;
        for mut run in std::mem::take(&mut runs) {
            let Some(report) = run.poll(&status, waiter)? else {
                runs.push(run);
                continue;
            };

            let text = format!("{}: {}", run.name, describe_run(report));
            print_json_or_text(options, &json!({ "rule": run.name, "run": report }), &text);
            have_succeeded &= is_success(report);
        }
    }
    Ok(have_succeeded)
}

fn is_success(report: &RunReport) -> bool {
    let was_stopped = matches!(
        report.end,
        Some(
            RunEnd::TooManyErrors
                | RunEnd::SpaceNotFreed
                | RunEnd::ClockJump
                | RunEnd::Stopped
                | RunEnd::Interrupted
        )
    );
    report.failed == 0 && !was_stopped
}

fn print_json_or_text(options: &EngineOptions, value: &impl Serialize, text: &str) {
    if options.common.json {
        print_json(value);
    } else {
        say(&one_line(text));
    }
}

struct AwaitedRun<'a> {
    name: &'a str,
    request_number: u64,
    started: Option<Timestamp>,
    /// The last reason for a blocked rule that was printed.
    blocked: Option<Blocked>,
}

impl<'a> AwaitedRun<'a> {
    fn new(name: &'a str, request_number: u64) -> Self {
        Self { name, request_number, started: None, blocked: None }
    }

    /// Returns the report once the run has ended.
    ///
    /// Also prints why the rule is blocked whenever it has a new reason, and updates the progress bar. Fails
    /// if the rule no longer exists, or was paused before the run started.
    fn poll<'s>(&mut self, status: &'s Status, waiter: &Waiter<'_>) -> Result<Option<&'s RunReport>> {
        let name = self.name;
        let rule = find_rule(status, name)?;
        let state = &rule.state;
        if let Some(reason) = &state.blocked {
            self.print_if_new(reason);
        }

        // The rule stores the number of the request when it starts the run.
        let has_started = state.run_requests >= self.request_number;
        if !has_started {
            return match rule.mode {
                Mode::Paused => Err(format!("the rule {name} was paused before its run started").into()),
                Mode::Active | Mode::DryRun => Ok(None),
            };
        }

        // If a run takes longer than `every`, the next run starts at once. So recognize the requested run by
        // its start time.
        if let Some(current) = &state.current {
            let our_start = *self.started.get_or_insert(current.started);
            if current.started == our_start {
                waiter.show_progress(&format!("{name}: {}", describe_run(current)));
                return Ok(None);
            }
        }

        // The requested run has ended. Fall back on the last report if the run has selected no file, because
        // the history omits such runs, or if the run ended before this command saw its start time.
        let in_history = state.history.iter().find(|run| Some(run.started) == self.started);
        Ok(in_history.or(state.last.as_ref()))
    }

    fn print_if_new(&mut self, reason: &Blocked) {
        if self.blocked.as_ref() != Some(reason) {
            print_error(&format!("{} is waiting: {reason}", self.name));
            self.blocked = Some(reason.clone());
        }
    }
}

struct Waiter<'a> {
    engine: &'a Engine,
    deadline: Option<Instant>,
    bar: Option<Bar>,
}

impl<'a> Waiter<'a> {
    /// Returns `None` without `--wait`.
    fn if_requested(engine: &'a Engine, options: &WaitOptions) -> Option<Self> {
        if !options.wait {
            return None;
        }
        let deadline = options.timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        Some(Self { engine, deadline, bar: Bar::start() })
    }

    fn next_status(&self) -> Result<Status> {
        if self.deadline.is_some_and(|deadline| Instant::now() > deadline) {
            return Err(
                Exit::Timeout.because("the timeout has expired; the engine continues the run or scan")
            );
        }
        std::thread::sleep(POLL_INTERVAL);
        self.engine.active_status()
    }

    fn show_progress(&self, text: &str) {
        if let Some(bar) = &self.bar {
            bar.set_message(&one_line(text));
        }
    }
}
