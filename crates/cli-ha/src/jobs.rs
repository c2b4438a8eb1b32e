//! `command`: a command's jobs and their steps, and steering them.

use std::time::Duration;

use clap::{Args, Subcommand};
use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::console::{plain, print, say};
use coordinatool_cli_common::table::{Table, columns};
use coordinatool_cli_common::text::{moment, now, one_line, span};
use coordinatool_ha_model::command::Progress;
use coordinatool_ha_model::ids::CommandId;
use coordinatool_ha_model::jobs::status::{JobsStatus, Step};
use coordinatool_ha_model::ocf::Outcome as Ended;
use serde::{Deserialize, Serialize};

use super::Outcome;
use super::act::{Order, carry_out_for};
use super::options::Acting;

/// `command`.
#[derive(Debug, Args)]
pub struct CommandOptions {
    /// Its number, as `status -v` lists them
    pub number: u64,
    /// As JSON
    #[arg(long)]
    pub json: bool,
    /// What to do with it; without this it is shown.
    #[command(subcommand)]
    pub verb: Option<Verb>,
}

/// What can be done with a command.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Let its steps end, and begin no new one
    Pause(Acting),
    /// Let it go on
    Resume(Acting),
    /// Kill its steps, and end it when their processes are gone
    Cancel(Acting),
    /// Try again what has failed, or was cancelled
    Retry(Acting),
    /// Fetch from its server what a step has printed
    Output {
        /// The number of the step
        step: u32,
    },
}

#[derive(Serialize, Deserialize)]
struct Output {
    output: String,
}

/// Shows or steers a command.
pub async fn run(api: &Api, CommandOptions { number, json, verb }: CommandOptions) -> Outcome {
    let path = format!("/api/v1/ha/commands/{number}");
    let (word, acting, goes_on) = match verb {
        Some(Verb::Pause(acting)) => ("pause", acting, false),
        Some(Verb::Cancel(acting)) => ("cancel", acting, false),
        Some(Verb::Resume(acting)) => ("resume", acting, true),
        Some(Verb::Retry(acting)) => ("retry", acting, true),
        Some(Verb::Output { step }) => {
            let found = api.get::<Output>(&format!("{path}/steps/{step}/output")).await;
            return found.map_or_else(Outcome::failed, |found| {
                if json {
                    say(&serde_json::json!(found).to_string());
                } else {
                    found.output.lines().for_each(|line| say(&plain(line)));
                }
                Outcome::Done
            });
        }
        None => {
            return api.get::<JobsStatus>(&format!("{path}/jobs")).await.map_or_else(
                Outcome::failed,
                |status| {
                    print(&if json {
                        format!("{}\n", serde_json::json!(status))
                    } else {
                        tree(&status, now())
                    });
                    Outcome::Done
                },
            );
        }
    };
    let order = Order::new(format!("{path}/{word}"), &format!("command {number}"));
    let acting = Acting { json: json || acting.json, ..acting };
    carry_out_for(api, &[order], &acting, goes_on.then_some(CommandId(number))).await
}

fn tree(status: &JobsStatus, now: i64) -> String {
    let command = &status.command;
    let reason = command.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    let progress = match &command.progress {
        Progress::Running { doing } => format!("running: {doing}"),
        Progress::Done { .. } => "done".to_owned(),
        Progress::Failed { reason } => format!("failed: {reason}"),
    };
    let given = format!("submitted {} by {}{reason}", moment(command.at), command.by);
    let mut text = [format!("Command {}: {}", command.id, command.what), given, progress]
        .map(|line| one_line(&line) + "\n")
        .concat();
    let mut table = Table::new(&["JOB", "STATE", "HOST", "STARTED", "DURATION", "DESCRIPTION"]);
    for job in &status.jobs {
        let what = if job.detail.is_empty() { &job.what } else { &job.detail };
        table.row([&job.object, &job.state.to_string(), "", "", "", what].map(one_line).to_vec());
        job.steps.iter().for_each(|step| table.row(step_row(step, now)));
    }
    if !table.is_empty() {
        text.push('\n');
        table.print(columns(), &mut text);
    }
    text
}

fn step_row(step: &Step, now: i64) -> Vec<String> {
    let state = match step.end.as_ref().map(|end| &end.outcome) {
        None => "running".to_owned(),
        Some(Ended::Exited(code)) => format!("exit {code}"),
        Some(Ended::Signaled(signal)) => format!("signal {signal}"),
        Some(Ended::TimedOut) => "timed out".to_owned(),
        Some(Ended::NotRun(_)) => "not run".to_owned(),
        Some(Ended::Lost) => "lost".to_owned(),
    };
    let nanoseconds = step.end.as_ref().map_or(now, |end| end.at).saturating_sub(step.began);
    let took = span(Duration::from_nanos(nanoseconds.try_into().unwrap_or(0)));
    vec![
        format!("  step {}", step.number),
        state,
        one_line(step.host.as_str()),
        moment(step.began),
        took,
        one_line(&step.what),
    ]
}
