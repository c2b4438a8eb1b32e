//! The subcommands of `ctool fs` and `ctool site` that change something.

use std::path::Path;
use std::time::Duration;

use coordinatool_base::error::{Context, Result};
use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::text::{hosts, one_line};
use coordinatool_ha_model::file_system::parameters::status::ParametersStatus;
use coordinatool_http_client::address::segment;
use coordinatool_system::program;
use coordinatool_system::program::{Keep, Output, Running};

use crate::commands::confirmation;
use crate::commands::submit::{CommandRequest, submit_and_wait, submit_dry_run};
use crate::options::{
    ChangeOptions, ConfirmOptions, CreateOptions, FsChange, HsmOptions, SiteCommand, StopOptions,
};
use crate::outcome::Outcome;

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
        FsChange::Create(CreateOptions { name, asking }) => {
            confirmation::confirm(api, on_file_system(&name, "create"), asking).await
        }
        FsChange::Extend(CreateOptions { name, asking }) => {
            confirmation::confirm(api, on_file_system(&name, "extend"), asking).await
        }

        // These commands also stop the dispatching of HSM requests, or resume it.
        FsChange::Start { name, hsm, acting, .. } => {
            start(api, on_file_system(&name, "start"), Some(&name), &hsm, &acting).await
        }
        FsChange::Stop { name, stopping } => {
            stop(api, on_file_system(&name, "stop"), Some(&name), &stopping, Afterwards::Stopped).await
        }
        FsChange::Nids { name, writeconf, stopping } => {
            let request = on_file_system(&name, "nids").with("writeconf", writeconf);
            stop(api, request, Some(&name), &stopping, Afterwards::Restarted).await
        }
        FsChange::SkipDrain { name, acting } => {
            submit_and_wait(api, &[on_file_system(&name, "skip_drain")], &acting).await
        }

        // These commands prompt only with `--remove` or `--repair`, with which they can destroy data.
        FsChange::RetireOst { target, remove: false, asking, .. } => {
            submit_and_wait(api, &[on_target(&target, "retire")], &asking.acting).await
        }
        FsChange::RetireOst { target, mount, asking, .. } => {
            remove_ost(api, &target, mount.as_deref(), &asking).await.unwrap_or_else(|outcome| outcome)
        }
        FsChange::Check { target, repair, asking } => {
            let asking = ConfirmOptions { yes: asking.yes || !repair, ..asking };
            confirmation::confirm(api, on_target(&target, "check").with("repair", repair), asking).await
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
        SiteCommand::Shutdown { stopping, .. } => {
            let request = CommandRequest::at("site/shutdown", "site").with("except", except);
            stop(api, request, None, &stopping, Afterwards::Stopped).await
        }
        SiteCommand::Start { hsm, acting, .. } => {
            let request = CommandRequest::at("site/start", "site").with("except", except);
            start(api, request, None, &hsm, &acting).await
        }
    }
}

async fn start(
    api: &Api,
    request: CommandRequest,
    name: Option<&str>,
    hsm: &HsmOptions,
    acting: &ChangeOptions,
) -> Outcome {
    hsm.resume(api, name, acting, submit_and_wait(api, &[request], acting).await).await
}

/// Prompts for confirmation, drains HSM work and submits a command that stops the targets of the file system
/// `name`, or of all file systems. HSM work resumes if the command fails or restarts the targets. While the
/// targets are stopped, the HSM daemons keep a hold, which means that they dispatch no requests.
async fn stop(
    api: &Api,
    request: CommandRequest,
    name: Option<&str>,
    StopOptions { force, hsm, asking }: &StopOptions,
    afterwards: Afterwards,
) -> Outcome {
    let request = request.with("force", *force);
    let acting = &asking.acting;
    if let Err(outcome) = confirmation::require_confirmation(api, &request, asking).await {
        return outcome;
    }

    let held = match hsm.drain_for(api, &request, name, acting).await {
        Ok(held) => held,
        Err(outcome) => return outcome,
    };

    match submit_and_wait(api, &[request], acting).await {
        outcome @ (Outcome::Failed | Outcome::BadConfiguration) => {
            held.release(acting).await;
            outcome
        }
        outcome if afterwards == Afterwards::Restarted => hsm.resume(api, name, acting, outcome).await,
        Outcome::Done => Outcome::Done,
        // Keep the hold, because the command is still running.
        outcome => hsm.warn_if_held(api, name, acting, outcome).await,
    }
}

/// Removes an OST. The search for remaining files can take hours, so all other checks and the prompt come
/// first.
async fn remove_ost(
    api: &Api,
    ost: &str,
    mount: Option<&Path>,
    asking: &ConfirmOptions,
) -> Result<Outcome, Outcome> {
    let request = on_target(ost, "retire").with("remove", true);
    if mount.is_some() {
        submit_dry_run(api, &request, &asking.acting).await?;
        check_creation_disabled(api, ost).await.map_err(Outcome::failed)?;
    }

    confirmation::require_confirmation(api, &request, asking).await?;
    if let Some(mount) = mount {
        check_has_no_files(ost, mount).await.map_err(Outcome::failed)?;
    }
    Ok(submit_and_wait(api, &[request], &asking.acting).await)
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

    // One file name is enough. Output beyond the limit ends the search.
    let mut find = program::command("lfs");
    find.arg("find").arg(&root).args(["--ost", &format!("{ost}_UUID"), "-type", "f"]);
    let mut files = Output::new(Keep::All(4096));
    let mut errors = Output::new(Keep::First(4096));
    let search =
        async { Running::start(&mut find, b"")?.finish(&mut files, &mut errors, Duration::MAX).await };
    let result = search.await;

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
