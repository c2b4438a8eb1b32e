//! `ctool job`: shows and controls the commands that run on the HA manager.
//!
//! A command has an id and consists of jobs. Each job runs steps on the servers.

use std::time::Duration;

use clap::{Args, Subcommand};
use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::console::{plain, print, say};
use coordinatool_cli_common::table::{Table, columns};
use coordinatool_cli_common::text::{moment, now, one_line, span};
use coordinatool_ha_model::command::Progress;
use coordinatool_ha_model::ids::CommandId;
use coordinatool_ha_model::jobs::status::{JobsStatus, Step};
use coordinatool_ha_model::ocf::Outcome as Ended;
use coordinatool_ha_model::status::Status;
use serde::{Deserialize, Serialize};

use super::Outcome;
use super::act::{Order, carry_out_for, wait_for};
use super::options::{Acting, StatusOptions};
use super::overview;

/// The verbs of `ctool job`.
#[derive(Debug, Subcommand)]
pub enum JobCommand {
    /// List running and recently completed commands, newest first
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show a command's jobs and their steps
    Show(JobQuery),
    /// Wait until a command completes, and exit with 1 if it fails
    Wait(JobQuery),
    /// Let a command's running steps finish, and start no new ones
    Pause(JobControl),
    /// Continue a paused command
    Resume(JobControl),
    /// Kill a command's running steps, and end the command when their processes have exited
    Cancel(JobControl),
    /// Run the failed or cancelled jobs of a command again
    Retry(JobControl),
    /// Fetch the output of a step from the server that ran it
    Output {
        #[command(flatten)]
        query: JobQuery,
        /// Number of the step, as shown by `ctool job show`
        step: u32,
    },
}

/// The arguments of a verb that reads a command's state.
#[derive(Debug, Args)]
pub struct JobQuery {
    /// Id of the command, as shown by `ctool job list`
    id: u64,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// The arguments of a verb that changes a command's state.
#[derive(Debug, Args)]
pub struct JobControl {
    /// Id of the command, as shown by `ctool job list`
    id: u64,
    #[command(flatten)]
    acting: Acting,
}

/// The arguments of the older form `ha command ID [VERB]`.
#[derive(Debug, Args)]
pub struct CommandOptions {
    /// Id of the command
    pub number: u64,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    /// Without a verb, the command is shown.
    #[command(subcommand)]
    pub verb: Option<Verb>,
}

/// The verbs of the older form `ha command ID VERB`.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Alias of `ctool job pause`
    Pause(Acting),
    /// Alias of `ctool job resume`
    Resume(Acting),
    /// Alias of `ctool job cancel`
    Cancel(Acting),
    /// Alias of `ctool job retry`
    Retry(Acting),
    /// Alias of `ctool job output`
    Output {
        /// Number of the step
        step: u32,
    },
}

impl From<CommandOptions> for JobCommand {
    fn from(CommandOptions { number: id, json, verb }: CommandOptions) -> Self {
        let control =
            |acting: Acting| JobControl { id, acting: Acting { json: json || acting.json, ..acting } };
        match verb {
            None => Self::Show(JobQuery { id, json }),
            Some(Verb::Output { step }) => Self::Output { query: JobQuery { id, json }, step },
            Some(Verb::Pause(acting)) => Self::Pause(control(acting)),
            Some(Verb::Resume(acting)) => Self::Resume(control(acting)),
            Some(Verb::Cancel(acting)) => Self::Cancel(control(acting)),
            Some(Verb::Retry(acting)) => Self::Retry(control(acting)),
        }
    }
}

/// Runs the older form `ha command`.
pub async fn run(api: &Api, options: CommandOptions) -> Outcome {
    run_subcommand(api, options.into()).await
}

/// Runs a verb of `ctool job`.
pub async fn run_subcommand(api: &Api, command: JobCommand) -> Outcome {
    let printed = match command {
        JobCommand::List { json } => list(api, json).await,
        JobCommand::Show(query) => show(api, &query).await,
        JobCommand::Output { query, step } => output(api, &query, step).await,
        JobCommand::Wait(JobQuery { id, json }) => return wait_for(api, CommandId(id), json).await,
        JobCommand::Pause(control) => return control.submit(api, "pause", false).await,
        JobCommand::Cancel(control) => return control.submit(api, "cancel", false).await,
        JobCommand::Resume(control) => return control.submit(api, "resume", true).await,
        JobCommand::Retry(control) => return control.submit(api, "retry", true).await,
    };
    printed.map_or_else(Outcome::failed, |()| Outcome::Done)
}

impl JobControl {
    /// Submits `verb`. If the verb `continues` the original command, waits for that command.
    async fn submit(&self, api: &Api, verb: &str, continues: bool) -> Outcome {
        let order = Order::at(&format!("commands/{}/{verb}", self.id), &format!("command {}", self.id));
        carry_out_for(api, &[order], &self.acting, continues.then_some(CommandId(self.id))).await
    }
}

async fn list(api: &Api, json: bool) -> Result<(), ApiError> {
    let status: Status = api.get("/api/v1/ha/status").await?;
    if json {
        say(&serde_json::json!(status.commands).to_string());
    } else if status.commands.is_empty() {
        say("no commands are running or have completed recently");
    } else {
        let with_completed = StatusOptions { verbose: true, ..StatusOptions::default() };
        let mut text = String::new();
        overview::commands(&status, now(), &with_completed).print(columns(), &mut text);
        print(&text);
    }
    Ok(())
}

async fn show(api: &Api, query: &JobQuery) -> Result<(), ApiError> {
    let status: JobsStatus = api.get(&format!("/api/v1/ha/commands/{}/jobs", query.id)).await?;
    if query.json {
        say(&serde_json::json!(status).to_string());
    } else {
        print(&tree(&status, now()));
    }
    Ok(())
}

#[derive(Serialize, Deserialize)]
struct StepOutput {
    output: String,
}

async fn output(api: &Api, query: &JobQuery, step: u32) -> Result<(), ApiError> {
    let found: StepOutput = api.get(&format!("/api/v1/ha/commands/{}/steps/{step}/output", query.id)).await?;
    if query.json {
        say(&serde_json::json!(found).to_string());
    } else {
        found.output.lines().for_each(|line| say(&plain(line)));
    }
    Ok(())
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
