//! `ctool ha config` and `ctool ha reload`: the configuration in force, its history, and the files of a
//! manager.

use coordinatool_cli_common::api::{Api, ApiError, Failure};
use coordinatool_cli_common::console::{print, print_error, say};
use coordinatool_ha_model::config::replication::{FilesDifference, History, InForce};
use hyper::{Method, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::commands::confirmation;
use crate::commands::submit::{CommandRequest, submit_and_wait};
use crate::options::{ConfigCommand, ConfirmOptions};
use crate::outcome::Outcome;
use crate::output::config::{ReloadPreview, heading, print_changes, print_difference};

pub(crate) async fn run(api: &Api, command: ConfigCommand) -> Outcome {
    let result = match command {
        ConfigCommand::Show { json } => show(api, json).await,
        ConfigCommand::Diff { json } => diff(api, json).await,
        ConfigCommand::History { json } => history(api, json).await,
        ConfigCommand::Pull(confirm_options) => Ok(pull(api, confirm_options).await),
        ConfigCommand::Push(confirm_options) => Ok(confirm_and_load_files(
            api,
            CommandRequest::at("reload", "configuration").with("force", true),
            confirm_options,
        )
        .await),
    };
    result.unwrap_or_else(|failure| {
        match &failure.error {
            ApiError::Refused { status: StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED, .. } => {
                print_error("cannot query the configuration: the leading manager runs an earlier release");
            }
            error => print_error(&error.to_string()),
        }
        Outcome::of_failure(&failure)
    })
}

async fn get<T: DeserializeOwned>(api: &Api, path: &str) -> Result<T, Failure> {
    api.request(Method::GET, &format!("/api/v1/ha/{path}"), None, std::time::Duration::ZERO).await
}

async fn show(api: &Api, json: bool) -> Result<Outcome, Failure> {
    let in_force: InForce = get(api, "config").await?;
    if json {
        say(&json!(in_force).to_string());
    } else {
        say(&format!("# {}", heading(&in_force.version)));
        print(&in_force.text);
    }
    Ok(Outcome::Done)
}

async fn history(api: &Api, json: bool) -> Result<Outcome, Failure> {
    for version in get::<History>(api, "config/history").await?.versions() {
        if json {
            say(&json!(version).to_string());
        } else {
            say(&heading(version));
            print_changes(&version.changes);
        }
    }
    Ok(Outcome::Done)
}

async fn diff(api: &Api, json: bool) -> Result<Outcome, Failure> {
    let difference: FilesDifference = get(api, "config/diff").await?;
    if json {
        say(&json!(difference).to_string());
    } else {
        print_difference(&difference);
    }
    Ok(if difference.changes.is_empty() { Outcome::Done } else { Outcome::Failed })
}

async fn pull(api: &Api, confirm_options: ConfirmOptions) -> Outcome {
    // A standby's copy of the state can be a moment behind the leader's. If there is no leader, the standby's
    // copy is the best source.
    let version = get::<History>(api, "config/history").await.ok().map(|history| history.number().0);
    confirmation::prompt_and_submit(
        api,
        CommandRequest::at("config/pull", "configuration").with_some("version", version),
        confirm_options,
    )
    .await
}

/// Runs `ha reload`.
pub(crate) async fn reload(api: &Api, confirm_options: ConfirmOptions) -> Outcome {
    confirm_and_load_files(api, CommandRequest::at("reload", "configuration"), confirm_options).await
}

/// Shows the changes that `request` would load, prompts, submits it, and waits for its result. With `--yes`,
/// it submits without a preview, and with `--dry-run` it only shows the preview.
async fn confirm_and_load_files(
    api: &Api,
    request: CommandRequest,
    ConfirmOptions { acting: change_options, yes }: ConfirmOptions,
) -> Outcome {
    if yes && !change_options.dry_run {
        return submit_and_wait(api, &[request], &change_options).await;
    }

    let (raw_response, preview) = match preview(api, &request).await {
        Ok(preview) => preview,
        Err(failure) => {
            print_error(&failure.error.to_string());
            return Outcome::of_failure(&failure);
        }
    };

    // With `--json`, only one result is printed: the preview in a dry run, and otherwise that of the reload.
    if !change_options.json {
        preview.print();
    } else if change_options.dry_run {
        say(&raw_response.to_string());
    }

    // If the reload would change nothing, stop here. With `--json`, continue anyway, because no JSON result
    // has been printed yet.
    let has_reported_no_changes = preview.changes.is_empty() && !change_options.json;
    if change_options.dry_run || has_reported_no_changes {
        return Outcome::Done;
    }

    if !confirmation::operator_confirms() {
        return Outcome::Usage;
    }
    submit_and_wait(api, &[request], &change_options).await
}

/// Submits a reload as a dry run. Returns the raw JSON response and the parsed preview.
async fn preview(api: &Api, request: &CommandRequest) -> Result<(Value, ReloadPreview), Failure> {
    let json: Value = request.clone().with("dry_run", true).post(api).await?;
    let preview = ReloadPreview::deserialize(&json).map_err(|error| ApiError::Strange(error.to_string()))?;
    Ok((json, preview))
}
