//! `halo`: a command line with HALO's syntax, output and messages.

mod power;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Parser;
use coordinatool_cli_common::api::{Api, ApiError, Failure};
use coordinatool_cli_common::console::{PROGRAM, print, print_error, run_async, usage};
use coordinatool_ha_api::command::Accepted;
use coordinatool_ha_api::ids::CommandId;

use crate::commands::manager::socket;
use crate::commands::submit::{CommandRequest, unless_interrupted, wait};
use crate::commands::{discover, validate};
use crate::options::halo::{Command, EventsCommand, Group, Host, Options};
use crate::outcome::{Completion, Outcome};
use crate::output::halo::{fail, fence_failure, print_unprefixed, refusal};
use crate::output::halo_status;

/// Runs the program `halo`. `args` includes the program name.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    PROGRAM.get_or_init(|| "halo");
    let options = match Options::try_parse_from(args) {
        Ok(options) => options,
        Err(error) => return usage(&error),
    };
    run_async(run(options))
}

/// Fetches the status in HALO's format and prints the part that `text` renders.
async fn print_from_status(api: &Api, text: impl Fn(&halo_status::Cluster) -> String) -> Outcome {
    match api.get_plain("/status").await {
        Ok(cluster) => print(&text(&cluster)),
        Err(error) => return Outcome::failed(error),
    }
    Outcome::Done
}

/// Runs one command of `halo`. `config` is used only by `validate`.
async fn run(Options { command, config, socket: path, verbose, .. }: Options) -> Outcome {
    let api = Api::new(&socket(path, &["HALO_SOCKET", "COORDINATOOL_HA_SOCKET"]));
    match command {
        Command::Status { abnormal, event_count } => {
            print_from_status(&api, |cluster| halo_status::render(cluster, abnormal, event_count, verbose))
                .await
        }
        Command::Events { command: EventsCommand::Show } => {
            print_from_status(&api, halo_status::events).await
        }
        Command::Events { command: EventsCommand::Clear } => clear_events(&api).await,

        // Like HALO, only `fence` and `power` wait for their result.
        Command::Manage(group) => submit_for_group(&api, "manage", group).await,
        Command::Unmanage(group) => submit_for_group(&api, "unmanage", group).await,
        Command::Activate(host) => submit_for_host(&api, "activate", host).await,
        Command::Deactivate(host) => submit_for_host(&api, "deactivate", host).await,
        Command::Failback { onto, reason } => {
            submit_for_host(&api, "failback", Host { name: onto, reason }).await
        }
        Command::Reset(host) => submit_for_host(&api, "reset", host).await,
        Command::Fence { host, force } => fence(&api, host, force, verbose).await,
        Command::Power(power) => power::run(&api, &power).await,

        // These commands need no manager.
        Command::Discover(options) => discover::run(&options, verbose).await,
        Command::Validate => match config {
            Some(file) => validate::file(&file),
            None => fail("Must specify config file using --config."),
        },
    }
}

async fn clear_events(api: &Api) -> Outcome {
    match CommandRequest::at("clear_events", "events").post::<Accepted>(api).await.map_err(ApiError::from) {
        Ok(_) => Outcome::Done,
        Err(ApiError::Refused { errors, .. }) => {
            fail(&format!("Could not clear events: {}", errors.join("\n")))
        }
        Err(error) => Outcome::failed(error),
    }
}

async fn submit_for_group(api: &Api, verb: &str, Group { root, reason }: Group) -> Outcome {
    let request = CommandRequest::group(&root, verb).with_some("reason", reason);
    submit(api, verb, request).await.err().unwrap_or(Outcome::Done)
}

async fn submit_for_host(api: &Api, verb: &str, Host { name, reason }: Host) -> Outcome {
    let request = CommandRequest::host(&name, verb).with_some("reason", reason);
    submit(api, verb, request).await.err().unwrap_or(Outcome::Done)
}

async fn fence(api: &Api, Host { name, reason }: Host, force: bool, verbose: bool) -> Outcome {
    let request = CommandRequest::host(&name, "fence").with_some("reason", reason).with("force", force);
    let id = match submit(api, "fence", request).await {
        Ok(Some(id)) => id,
        Ok(None) => return Outcome::Done,
        Err(outcome) => return outcome,
    };

    let waiting = wait(api, id, |activity| {
        if verbose && let Some(activity) = activity {
            print_unprefixed(activity);
        }
    });
    match unless_interrupted(waiting).await {
        Some(Ok(Completion::Done(_))) => Outcome::Done,
        Some(Ok(Completion::Failed(reason))) => fail(&fence_failure(&name, &reason)),
        Some(Err(error)) => Outcome::failed(error),
        None => {
            print_error(&format!("command {id} continues on the manager"));
            Outcome::Interrupted
        }
    }
}

/// Submits a command and returns its id, if it has one. Prints a rejection in HALO's wording.
async fn submit(api: &Api, verb: &str, request: CommandRequest) -> Result<Option<CommandId>, Outcome> {
    let subject = request.about.clone();
    match request.post::<Accepted>(api).await {
        Ok(accepted) => Ok(accepted.command),
        // If the response names the denied operation, its error is already a complete message in HALO's
        // wording.
        Err(Failure { error: ApiError::Refused { errors, .. }, denied_operation: Some(_), .. }) => {
            Err(fail(&errors.join("\n")))
        }
        Err(Failure { error: ApiError::Refused { status, errors }, .. }) => {
            Err(fail(&refusal(verb, &subject, status, &errors.join("\n"))))
        }
        Err(failure) => Err(Outcome::failed(failure.error)),
    }
}
