//! `ctool fs param`: manages Lustre parameters. `show` renders them, and `edit` derives a new value from the
//! current one.

mod edit;
mod show;

use std::io::{self, IsTerminal};

use clap::{Args, Subcommand};
use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::console::{print, print_error, say};
use coordinatool_cli_common::table::columns;
use coordinatool_cli_common::text::one_line;
use coordinatool_ha_model::file_system::parameters::status::{ParameterStatus, ParametersStatus};
use coordinatool_ha_model::file_system::status::FileSystemStatus;
use coordinatool_http_client::address::segment;

use super::Outcome;
use super::act::{Order, carry_out};
use super::options::{Acting, COMMON};

/// Options of `ctool fs param`.
#[derive(Debug, Args)]
pub struct ParamOptions {
    /// File system to act on; required if several are configured
    #[arg(long, global = true, value_name = "NAME", help_heading = COMMON)]
    fs: Option<String>,
    #[command(subcommand)]
    command: ParamCommand,
}

#[derive(Debug, Subcommand)]
enum ParamCommand {
    /// List the parameters that are set on the MGS, with their values on the servers
    List {
        /// Also list all other known parameters, with descriptions
        #[arg(long)]
        all: bool,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show a parameter's description, range, change history, and values on the MGS and each server
    Get {
        /// Parameter name: short (max_dirty_mb, osc.max_dirty_mb) or in lctl syntax
        name: String,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Set a parameter persistently on the MGS, and apply it on the servers now
    Set {
        /// NAME=VALUE; NAME+=N or NAME-=N to adjust the current number; or NAME alone to edit the current
        /// value interactively
        #[arg(value_name = "NAME[=VALUE]")]
        assignment: String,
        /// Accept an unknown name or a value that is out of range
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        acting: Acting,
    },
    /// Remove a setting from the MGS, and restore the previous or default value on the servers
    Unset {
        /// Parameter name: short (max_dirty_mb, osc.max_dirty_mb) or in lctl syntax
        name: String,
        #[command(flatten)]
        acting: Acting,
    },
    /// Show parameters that were changed manually or have not reached a server
    ///
    /// The exit code is 1 if there is a difference or the MGS cannot be queried.
    Diff {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
}

/// Runs a `param` subcommand.
pub async fn run(api: &Api, options: ParamOptions) -> Outcome {
    try_run(api, options).await.unwrap_or_else(|outcome| outcome)
}

async fn try_run(api: &Api, ParamOptions { fs, command }: ParamOptions) -> Result<Outcome, Outcome> {
    let system = match fs {
        Some(system) => system,
        None => only_file_system(api).await?,
    };
    let path = format!("/api/v1/ha/file-systems/{}/parameters", segment(&system));
    let order = |name: &str| Order::new(path.clone(), name).with("name", name);
    match command {
        ParamCommand::List { all, json } => {
            let mut status = fetch(api, &path, None).await?;
            status.parameters.retain(|parameter| all || parameter.is_notable());
            print_status(&status, json, || show::list(&status, all, columns()))
        }
        ParamCommand::Get { name, json } => {
            let status = fetch(api, &path, Some(&name)).await?;
            print_status(&status, json, || {
                status.parameters.iter().map(|one| show::one(one, columns())).collect()
            })
        }
        ParamCommand::Diff { json } => {
            let mut status = fetch(api, &path, None).await?;
            status.parameters.retain(|parameter| !parameter.differences.is_empty());
            print_status(&status, json, || show::differences(&status, columns()))?;
            Ok(if status.parameters.is_empty() && status.method.is_some() {
                Outcome::Done
            } else {
                Outcome::Failed
            })
        }
        ParamCommand::Set { assignment, force, acting } => {
            let (name, value) = new_value(api, &path, &assignment).await?;
            Ok(carry_out(api, &[order(name).with("value", value).with("force", force)], &acting).await)
        }
        ParamCommand::Unset { name, acting } => {
            Ok(carry_out(api, &[order(&name).with("value", ())], &acting).await)
        }
    }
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
        _ => Err(Outcome::usage(&format!(
            "several file systems are configured; select one with --fs {}",
            names.join(" or --fs ")
        ))),
    }
}

async fn fetch(api: &Api, path: &str, name: Option<&str>) -> Result<ParametersStatus, Outcome> {
    let query = name.map(|name| format!("?name={}", segment(name))).unwrap_or_default();
    api.get(&format!("{path}{query}")).await.map_err(Outcome::failed)
}

fn print_status(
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
async fn new_value<'a>(api: &Api, path: &str, assignment: &'a str) -> Result<(&'a str, String), Outcome> {
    let present = async |name| -> Result<ParameterStatus, Outcome> {
        fetch(api, path, Some(name))
            .await?
            .parameters
            .pop()
            .ok_or_else(|| Outcome::failed("the manager returned no such parameter"))
    };
    let Some((name, value)) = assignment.split_once('=') else {
        if !io::stdin().is_terminal() {
            return Err(Outcome::usage(&format!(
                "cannot edit the value: standard input is not a terminal; pass {assignment}=VALUE"
            )));
        }
        return Ok((assignment, edit::on_terminal(&present(assignment).await?)?));
    };
    let Some(stem) = name.strip_suffix(['+', '-']) else { return Ok((name, value.to_owned())) };
    let adjusted = edit::adjusted(&present(stem).await?, &name[stem.len()..], value);
    Ok((stem, adjusted.map_err(Outcome::failed)?))
}
