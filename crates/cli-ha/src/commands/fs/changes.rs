//! The subcommands of `ctool fs` and `ctool site` that change something.

use std::path::Path;
use std::time::Duration;

use coordinatool_base::error::{Context, Result};
use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::text::{hosts, one_line};
use coordinatool_ha_api::file_system::parameters::ParametersStatus;
use coordinatool_http_client::address::segment;
use coordinatool_system::program;
use coordinatool_system::program::{Keep, Output, Running};

use crate::commands::confirmation;
use crate::commands::submit::{CommandRequest, submit_and_wait, submit_dry_run};
use crate::options::{
    ChangeOptions, ConfirmOptions, CreateOptions, FsChange, HsmOptions, SiteCommand, StopOptions,
};
use crate::outcome::Outcome;

/// How much of the output of `lfs find` is read.
const MAX_FIND_OUTPUT_BYTES: usize = 4096;

fn on_file_system(name: &str, verb: &str) -> CommandRequest {
    CommandRequest::at(&format!("file-systems/{}/{verb}", segment(name)), name)
}

fn on_target(name: &str, verb: &str) -> CommandRequest {
    CommandRequest::at(&format!("targets/{}/{verb}", segment(name)), name)
}

/// The state in which a command that stops targets leaves them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Afterwards {
    Stopped,
    Restarted,
}

/// Runs a subcommand that changes a file system.
pub async fn run(api: &Api, change: FsChange) -> Outcome {
    match change {
        FsChange::Create(CreateOptions { name, asking: confirm_options }) => {
            confirmation::prompt_and_submit(api, on_file_system(&name, "create"), confirm_options).await
        }
        FsChange::Extend(CreateOptions { name, asking: confirm_options }) => {
            confirmation::prompt_and_submit(api, on_file_system(&name, "extend"), confirm_options).await
        }

        // These commands also stop the dispatching of HSM requests, or resume it.
        FsChange::Start { name, hsm, acting: change_options, .. } => {
            let request = on_file_system(&name, "start");
            start_and_resume_hsm(api, request, Some(&name), &hsm, &change_options).await
        }
        FsChange::Stop { name, stopping: stop_options } => {
            let request = on_file_system(&name, "stop");
            drain_hsm_and_stop(api, request, Some(&name), &stop_options, Afterwards::Stopped).await
        }
        // Targets must be stopped while their NIDs change. The manager starts them again.
        FsChange::Nids { name, writeconf, stopping: stop_options } => {
            let request = on_file_system(&name, "nids").with("writeconf", writeconf);
            drain_hsm_and_stop(api, request, Some(&name), &stop_options, Afterwards::Restarted).await
        }

        // This lets a planned move or stop of an MDT proceed without waiting for running HSM requests.
        FsChange::SkipDrain { name, acting: change_options } => {
            submit_and_wait(api, &[on_file_system(&name, "skip_drain")], &change_options).await
        }

        // These commands prompt only with `--remove` or `--repair`, with which they can destroy data.
        FsChange::RetireOst { target, remove: false, asking: confirm_options, .. } => {
            submit_and_wait(api, &[on_target(&target, "retire")], &confirm_options.acting).await
        }
        FsChange::RetireOst { target, mount, asking: confirm_options, .. } => {
            remove_ost(api, &target, mount.as_deref(), &confirm_options)
                .await
                .unwrap_or_else(|outcome| outcome)
        }
        FsChange::Check { target, repair, asking: confirm_options } => {
            let skips_prompt = confirm_options.yes || !repair;
            let confirm_options = ConfirmOptions { yes: skips_prompt, ..confirm_options };
            let request = on_target(&target, "check").with("repair", repair);
            confirmation::prompt_and_submit(api, request, confirm_options).await
        }
    }
}

/// Runs a `site` subcommand.
pub async fn site(api: &Api, command: SiteCommand) -> Outcome {
    let (SiteCommand::Shutdown { except, .. } | SiteCommand::Start { except, .. }) = &command;
    let except = match hosts(except) {
        Ok(except) => except,
        Err(error) => return Outcome::usage(&error),
    };

    match command {
        SiteCommand::Shutdown { stopping: stop_options, .. } => {
            let request = CommandRequest::at("site/shutdown", "site").with("except", except);
            drain_hsm_and_stop(api, request, None, &stop_options, Afterwards::Stopped).await
        }
        SiteCommand::Start { hsm, acting: change_options, .. } => {
            let request = CommandRequest::at("site/start", "site").with("except", except);
            start_and_resume_hsm(api, request, None, &hsm, &change_options).await
        }
    }
}

/// Submits a command that starts targets, and then resumes HSM work.
async fn start_and_resume_hsm(
    api: &Api,
    request: CommandRequest,
    fsname: Option<&str>,
    hsm: &HsmOptions,
    change_options: &ChangeOptions,
) -> Outcome {
    let outcome = submit_and_wait(api, &[request], change_options).await;
    hsm.resume(api, fsname, change_options, outcome).await
}

/// Prompts for confirmation, drains HSM work and submits a command that stops the targets of the file system
/// `fsname`, or of all file systems. HSM work resumes if the command fails or restarts the targets. While the
/// targets are stopped, the HSM daemons keep a hold, which means that they dispatch no requests.
async fn drain_hsm_and_stop(
    api: &Api,
    request: CommandRequest,
    fsname: Option<&str>,
    StopOptions { force, hsm, asking: confirm_options }: &StopOptions,
    afterwards: Afterwards,
) -> Outcome {
    let request = request.with("force", *force);
    let change_options = &confirm_options.acting;
    if let Err(outcome) = confirmation::require_confirmation(api, &request, confirm_options).await {
        return outcome;
    }

    let holds = match hsm.drain_before(api, &request, fsname, change_options).await {
        Ok(holds) => holds,
        Err(outcome) => return outcome,
    };

    let outcome = submit_and_wait(api, &[request], change_options).await;
    match outcome {
        // The targets may still be running, so end the holds that this command has set.
        Outcome::Failed | Outcome::BadConfiguration => {
            holds.end(change_options).await;
            outcome
        }

        // If the command is known to have succeeded, `resume` lets the HSM daemons dispatch requests again.
        // Otherwise `resume` warns that dispatching is still suspended.
        _ if afterwards == Afterwards::Restarted => hsm.resume(api, fsname, change_options, outcome).await,
        // The HSM daemons dispatch no requests until the file system is started again.
        Outcome::Done => Outcome::Done,
        // After Ctrl-C the command continues on the manager, so the HSM daemons must still dispatch no
        // requests.
        Outcome::Interrupted | Outcome::Usage => hsm.warn_if_held(api, fsname, change_options, outcome).await,
    }
}

/// Removes an OST. The search for remaining files can take hours, so all other checks and the prompt come
/// first.
async fn remove_ost(
    api: &Api,
    ost: &str,
    mount: Option<&Path>,
    confirm_options: &ConfirmOptions,
) -> Result<Outcome, Outcome> {
    let request = on_target(ost, "retire").with("remove", true);
    if mount.is_some() {
        submit_dry_run(api, &request, &confirm_options.acting).await?;
        check_creation_disabled(api, ost).await.map_err(Outcome::failed)?;
    }

    confirmation::require_confirmation(api, &request, confirm_options).await?;
    if let Some(mount) = mount {
        check_has_no_files(ost, mount).await.map_err(Outcome::failed)?;
    }
    Ok(submit_and_wait(api, &[request], &confirm_options.acting).await)
}

/// Checks that no MDT creates objects on the OST. Otherwise a file created during the search could be missed
/// and lost.
async fn check_creation_disabled(api: &Api, ost: &str) -> Result {
    let system = ost.rsplit_once('-').map_or(ost, |(system, _)| system);
    let limit = segment(&format!("osp.{ost}-osc-MDT*.max_create_count"));
    let path = format!("/api/v1/ha/file-systems/{}/parameters?name={limit}", segment(system));
    let status: ParametersStatus = api.get(&path).await?;
    if status.parameters.iter().any(|limit| limit.live() == ["0"]) {
        return Ok(());
    }

    let first = format!(
        "cannot remove {ost}: new objects may still be created on it; first run: ctool fs retire-ost \
         {ost}"
    );
    Err([vec![first], status.warnings].concat().join("\n").into())
}

/// Checks that no file has objects on the OST. This needs a search of the whole file system, because even an
/// empty OST holds objects that belong to no file.
async fn check_has_no_files(ost: &str, mount: &Path) -> Result {
    // A search of a subdirectory would miss files. `.lustre` exists only in the root directory
    // (`OPEN_BY_FID_PATH` in `lustre/utils/liblustreapi_hsm.c`).
    let root = mount.canonicalize().with_context(|| format!("cannot access {}", mount.display()))?;
    if !root.join(".lustre").is_dir() {
        return Err(format!("{} is not the root of a Lustre file system", mount.display()).into());
    }

    // Finding one file is enough. So the search is stopped when its output exceeds `MAX_FIND_OUTPUT_BYTES`.
    let mut find = program::command("lfs");
    find.arg("find").arg(&root).args(["--ost", &format!("{ost}_UUID"), "-type", "f"]);
    let mut files = Output::new(Keep::All(MAX_FIND_OUTPUT_BYTES));
    let mut errors = Output::new(Keep::First(MAX_FIND_OUTPUT_BYTES));
    let no_input = b"";
    let no_timeout = Duration::MAX;
    let result = match Running::start(&mut find, no_input) {
        Ok(running) => running.finish(&mut files, &mut errors, no_timeout).await,
        Err(error) => Err(error),
    };

    // A file that was found counts even if the search has failed or was ended.
    if let Some(file) = files.text().lines().next() {
        return Err(format!("cannot remove {ost}: it still holds files, such as {}", one_line(file)).into());
    }

    // Only a complete search shows that there is no file.
    let status = result.context("cannot run `lfs find`")?;
    if !status.success() {
        return Err(format!("`lfs find` failed ({status}): {}", one_line(&errors.text())).into());
    }
    Ok(())
}
