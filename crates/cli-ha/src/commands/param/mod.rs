//! `ctool fs param`: manages Lustre parameters. `edit` derives a new value from the current one.

mod edit;

use std::io::{self, IsTerminal};

use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::console::{print, print_error, say};
use coordinatool_cli_common::table::columns;
use coordinatool_cli_common::text::one_line;
use coordinatool_ha_api::file_system::parameters::{ParameterStatus, ParametersStatus};
use coordinatool_ha_api::file_system::status::FileSystemStatus;
use coordinatool_http_client::address::segment;

use crate::commands::submit::{CommandRequest, submit_and_wait};
use crate::options::{ParamCommand, ParamOptions};
use crate::outcome::Outcome;
use crate::output;

/// Runs a `param` subcommand.
pub async fn run(api: &Api, options: ParamOptions) -> Outcome {
    try_run(api, options).await.unwrap_or_else(|outcome| outcome)
}

/// Runs a verb of `ctool fs param` on the given file system, or else on the only one. Both variants of the
/// result are final outcomes; `Err` only lets `?` return early.
async fn try_run(api: &Api, ParamOptions { fs, command }: ParamOptions) -> Result<Outcome, Outcome> {
    let fsname = match fs {
        Some(fsname) => fsname,
        None => only_file_system(api).await?,
    };
    let path = format!("/api/v1/ha/file-systems/{}/parameters", segment(&fsname));

    match command {
        ParamCommand::List { all, json } => {
            let mut status = fetch_all(api, &path).await?;
            status.parameters.retain(|parameter| all || parameter.is_notable());
            print_json_or_text(&status, json, || output::param::list(&status, all, columns()))
        }
        ParamCommand::Get { name, json } => {
            let status = fetch_matching(api, &path, &name).await?;
            print_json_or_text(&status, json, || {
                status
                    .parameters
                    .iter()
                    .map(|parameter| output::param::details(parameter, columns()))
                    .collect()
            })
        }
        ParamCommand::Diff { json } => diff(api, &path, json).await,
        ParamCommand::Set { assignment, force, acting: change_options } => {
            let (name, value) = resolve_assignment(api, &path, &assignment).await?;
            let request = change_request(&path, name).with("value", value).with("force", force);
            Ok(submit_and_wait(api, &[request], &change_options).await)
        }
        ParamCommand::Unset { name, acting: change_options } => {
            // The API has no separate verb for this. The value `null` removes the setting.
            let request = change_request(&path, &name).with("value", serde_json::Value::Null);
            Ok(submit_and_wait(api, &[request], &change_options).await)
        }
    }
}

fn change_request(path: &str, name: &str) -> CommandRequest {
    CommandRequest::new(path.to_owned(), name).with("name", name)
}

async fn diff(api: &Api, path: &str, json: bool) -> Result<Outcome, Outcome> {
    let mut status = fetch_all(api, path).await?;
    status.parameters.retain(|parameter| !parameter.differences.is_empty());
    print_json_or_text(&status, json, || output::param::differences(&status, columns()))?;

    // If `status.method` is `None`, the manager could not query the MGS and has compared nothing.
    let is_consistent = status.parameters.is_empty() && status.method.is_some();
    Ok(if is_consistent { Outcome::Done } else { Outcome::Failed })
}

async fn only_file_system(api: &Api) -> Result<String, Outcome> {
    let all: Vec<FileSystemStatus> = api.get("/api/v1/ha/file-systems").await.map_err(Outcome::failed)?;
    let names: Vec<String> =
        all.into_iter().filter(|system| system.configured).map(|system| system.name).collect();
    match &names[..] {
        [only] => Ok(only.clone()),
        [] => Err(Outcome::failed(
            "the HA configuration has no file system; add a running one with `ctool fs import NAME`",
        )),
        _ => Err(Outcome::usage(format!(
            "several file systems are configured; select one with --fs {}",
            names.join(" or --fs ")
        ))),
    }
}

async fn fetch_all(api: &Api, path: &str) -> Result<ParametersStatus, Outcome> {
    api.get(path).await.map_err(Outcome::failed)
}

async fn fetch_matching(api: &Api, path: &str, name: &str) -> Result<ParametersStatus, Outcome> {
    api.get(&format!("{path}?name={}", segment(name))).await.map_err(Outcome::failed)
}

fn print_json_or_text(
    status: &ParametersStatus,
    json: bool,
    text: impl FnOnce() -> String,
) -> Result<Outcome, Outcome> {
    if json {
        say(&serde_json::to_string_pretty(status).map_err(Outcome::failed)?);
    } else {
        print(&text());
        status.warnings.iter().for_each(|warning| print_error(&format!("warning: {}", one_line(warning))));
    }
    Ok(Outcome::Done)
}

/// Resolves the argument of `set` to a parameter name and its new value.
async fn resolve_assignment<'a>(
    api: &Api,
    path: &str,
    assignment: &'a str,
) -> Result<(&'a str, String), Outcome> {
    // `NAME` alone: the operator edits the current value.
    let Some((left, right)) = assignment.split_once('=') else {
        if !io::stdin().is_terminal() {
            return Err(Outcome::usage(format!(
                "cannot edit the value: standard input is not a terminal; pass {assignment}=VALUE"
            )));
        }
        return Ok((assignment, edit::on_terminal(&fetch_one(api, path, assignment).await?)?));
    };

    // `NAME=VALUE`.
    let Some(name) = left.strip_suffix(['+', '-']) else { return Ok((left, right.to_owned())) };

    // `NAME+=N` or `NAME-=N`.
    let sign = &left[name.len()..];
    let value = edit::adjusted(&fetch_one(api, path, name).await?, sign, right).map_err(Outcome::failed)?;
    Ok((name, value))
}

async fn fetch_one(api: &Api, path: &str, name: &str) -> Result<ParameterStatus, Outcome> {
    let mut status = fetch_matching(api, path, name).await?;
    status.parameters.pop().ok_or_else(|| Outcome::failed("the manager returned no such parameter"))
}
