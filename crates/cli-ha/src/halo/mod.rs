//! `halo`: a command line with HALO's syntax, output and messages.

pub mod options;
mod power;
pub mod status;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Parser;
use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::console::{PROGRAM, print, print_error, run_async, usage};
use coordinatool_ha_model::command::Accepted;

use self::options::{Command, EventsCommand, Group, Host, Options};
use super::act::{End, Order, wait};
use super::{Outcome, socket};
use crate::discover;

/// Runs the program `halo`. `args` includes the program name.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    PROGRAM.get_or_init(|| "halo");
    let options = match Options::try_parse_from(args) {
        Ok(options) => options,
        Err(error) => return usage(&error),
    };
    run_async(run(options))
}

/// Prints a message to standard error without the program name, as HALO does.
fn print_unprefixed(message: &str) {
    use std::io::Write;
    // A failed write to standard error cannot be reported.
    let _ = writeln!(std::io::stderr(), "{message}");
}

fn fail(message: &str) -> Outcome {
    print_unprefixed(message);
    Outcome::Failed
}

/// Fetches the status in HALO's format and prints the part that `text` renders.
async fn show(api: &Api, text: impl Fn(&status::Cluster) -> String) -> Outcome {
    match api.get_plain("/status").await {
        Ok(cluster) => print(&text(&cluster)),
        Err(error) => return Outcome::failed(error),
    }
    Outcome::Done
}

async fn run(options: Options) -> Outcome {
    let api = Api::new(&socket(options.socket, &["HALO_SOCKET", "COORDINATOOL_HA_SOCKET"]));
    let of_group =
        |verb, Group { root, reason }| (verb, Order::group(&root, verb).with_some("reason", reason));
    let of_host = |verb, Host { name, reason }| (verb, Order::host(&name, verb).with_some("reason", reason));
    let (verb, order) = match options.command {
        Command::Status { abnormal, event_count } => {
            return show(&api, |cluster| status::render(cluster, abnormal, event_count, options.verbose))
                .await;
        }
        Command::Events { command: EventsCommand::Show } => return show(&api, status::events).await,
        Command::Events { command: EventsCommand::Clear } => {
            return match Order::at("clear_events", "events")
                .post::<Accepted>(&api)
                .await
                .map_err(ApiError::from)
            {
                Ok(_) => Outcome::Done,
                Err(ApiError::Refused { errors, .. }) => {
                    fail(&format!("Could not clear events: {}", errors.join("\n")))
                }
                Err(error) => Outcome::failed(error),
            };
        }
        Command::Power(power) => return power::run(&api, &power).await,
        Command::Discover(discover) => return discover::run(&discover, options.verbose).await,
        Command::Validate => {
            let Some(file) = options.config else { return fail("Must specify config file using --config.") };
            return super::validate::file(&file);
        }
        Command::Manage(group) => of_group("manage", group),
        Command::Unmanage(group) => of_group("unmanage", group),
        Command::Activate(host) => of_host("activate", host),
        Command::Deactivate(host) => of_host("deactivate", host),
        Command::Failback { onto, reason } => of_host("failback", Host { name: onto, reason }),
        Command::Fence { host, force } => ("fence", of_host("fence", host).1.with("force", force)),
        Command::Reset(host) => of_host("reset", host),
    };
    let subject = order.about.clone();
    match order.post::<Accepted>(&api).await.map_err(ApiError::from) {
        Err(ApiError::Refused { status, errors }) => {
            fail(&refusal(verb, &subject, status == 404, &errors.join("\n")))
        }
        Err(error) => Outcome::failed(error),
        // Like HALO, wait only for `fence`.
        Ok(Accepted { command: Some(id), .. }) if verb == "fence" => {
            let verbose = options.verbose;
            let waited = wait(&api, id, |doing| {
                if let (true, Some(doing)) = (verbose, doing) {
                    print_unprefixed(doing);
                }
            });
            let ended = tokio::select! {
                ended = waited => ended,
                _ = tokio::signal::ctrl_c() => {
                    print_error(&format!("command {id} continues on the manager"));
                    return Outcome::Interrupted;
                }
            };
            match ended {
                Ok(End::Done(_)) => Outcome::Done,
                Ok(End::Failed(reason)) => fail(&refusal(verb, &subject, false, &reason)),
                Err(error) => Outcome::failed(error),
            }
        }
        Ok(_) => Outcome::Done,
    }
}

/// Formats a rejection as HALO's error sentence. The manager's `reason` is either that whole sentence or its
/// last part.
fn refusal(verb: &str, subject: &str, not_found: bool, reason: &str) -> String {
    let could_not = match verb {
        "manage" | "unmanage" => format!("Could not update '{subject}'"),
        "failback" => format!("Could not perform failback onto '{subject}'"),
        verb => format!("Could not {verb} '{subject}'"),
    };
    if not_found && !matches!(verb, "manage" | "unmanage") {
        return format!("{could_not}: host not found.");
    }
    if reason.starts_with("Could not ") || reason.starts_with("Will not ") {
        return reason.to_owned();
    }
    if verb == "fence" {
        format!("Will not fence '{subject}': {reason}")
    } else {
        format!("{could_not}: {reason}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejections_use_halos_wording() {
        for (verb, not_found, reason, wanted) in [
            (
                "fence",
                false,
                "Host has already been fenced.",
                "Will not fence 'h1': Host has already been fenced.",
            ),
            (
                "fence",
                false,
                "Will not fence 'h1': Partner is deactivated.",
                "Will not fence 'h1': Partner is deactivated.",
            ),
            ("fence", true, "Host 'h1' not found.", "Could not fence 'h1': host not found."),
            ("reset", false, "Host has not been fenced.", "Could not reset 'h1': Host has not been fenced."),
            (
                "failback",
                false,
                "Could not perform failback onto 'h1': Host is deactivated. Please activate it before running resources on it.",
                "Could not perform failback onto 'h1': Host is deactivated. Please activate it before running resources on it.",
            ),
            ("manage", true, "Resource group not found.", "Could not update 'h1': Resource group not found."),
        ] {
            assert_eq!(refusal(verb, "h1", not_found, reason), wanted);
        }
    }
}
