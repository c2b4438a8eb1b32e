//! `ctool job`: shows and controls the commands that run on the HA manager.
//!
//! A command has an id and consists of jobs. Each job runs steps on the servers.

use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::console::{plain, print, say};
use coordinatool_cli_common::table::columns;
use coordinatool_cli_common::text::now;
use coordinatool_ha_api::ids::CommandId;
use coordinatool_ha_api::jobs::detailed_status::DetailedJobsStatus;
use coordinatool_ha_api::status::Status;
use serde::{Deserialize, Serialize};

use crate::commands::submit::{CommandRequest, submit_and_wait, submit_and_wait_for, wait_for};
use crate::options::{CommandOptions, JobCommand, JobControl, JobQuery, StatusOptions};
use crate::outcome::Outcome;
use crate::output;

/// Runs the older form `ha command`.
pub async fn run(api: &Api, options: CommandOptions) -> Outcome {
    run_subcommand(api, options.into()).await
}

/// Runs a verb of `ctool job`.
pub async fn run_subcommand(api: &Api, command: JobCommand) -> Outcome {
    let printed = match command {
        JobCommand::List { json } => list(api, json).await,
        JobCommand::Show(query) => show(api, &query).await,
        JobCommand::Output { query, step } => step_output(api, &query, step).await,
        JobCommand::Wait(JobQuery { id, json }) => return wait_for(api, CommandId(id), json).await,
        JobCommand::Pause(control) => return interrupt(api, &control, "pause").await,
        JobCommand::Cancel(control) => return interrupt(api, &control, "cancel").await,
        JobCommand::Resume(control) => return continue_and_wait(api, &control, "resume").await,
        JobCommand::Retry(control) => return continue_and_wait(api, &control, "retry").await,
    };
    printed.map_or_else(Outcome::failed, |()| Outcome::Done)
}

fn request(control: &JobControl, verb: &str) -> CommandRequest {
    CommandRequest::at(&format!("commands/{}/{verb}", control.id), &format!("command {}", control.id))
}

/// Submits a verb that interrupts a command, and waits until the verb has taken effect.
async fn interrupt(api: &Api, control: &JobControl, verb: &str) -> Outcome {
    submit_and_wait(api, &[request(control, verb)], &control.acting).await
}

/// Submits a verb that continues a command, and waits until that command completes.
async fn continue_and_wait(api: &Api, control: &JobControl, verb: &str) -> Outcome {
    submit_and_wait_for(api, &[request(control, verb)], &control.acting, Some(CommandId(control.id))).await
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
        output::status::commands(&status, now(), &with_completed).print(columns(), &mut text);
        print(&text);
    }
    Ok(())
}

async fn show(api: &Api, query: &JobQuery) -> Result<(), ApiError> {
    let status: DetailedJobsStatus = api.get(&format!("/api/v1/ha/commands/{}/jobs", query.id)).await?;
    if query.json {
        say(&serde_json::json!(status).to_string());
    } else {
        print(&output::job::tree(&status.into(), now()));
    }
    Ok(())
}

#[derive(Serialize, Deserialize)]
struct StepOutput {
    output: String,
}

async fn step_output(api: &Api, query: &JobQuery, step: u32) -> Result<(), ApiError> {
    let found: StepOutput = api.get(&format!("/api/v1/ha/commands/{}/steps/{step}/output", query.id)).await?;
    if query.json {
        say(&serde_json::json!(found).to_string());
    } else {
        found.output.lines().for_each(|line| say(&plain(line)));
    }
    Ok(())
}
