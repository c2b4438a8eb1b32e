//! `param`: Lustre's parameters. `show` prints them, `edit` makes a new value of the present one.

mod edit;
mod show;

use std::io::{self, IsTerminal};

use clap::{Args, Subcommand};
use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::console::{complain, print, say};
use coordinatool_cli_common::table::columns;
use coordinatool_cli_common::text::one_line;
use coordinatool_ha_model::file_system::parameters::status::{ParameterStatus, ParametersStatus};
use coordinatool_ha_model::file_system::status::FileSystemStatus;
use coordinatool_http_client::address::segment;

use super::Outcome;
use super::act::{Order, carry_out};
use super::options::{Acting, COMMON};

/// `param`.
#[derive(Debug, Args)]
pub struct ParamOptions {
    /// The file system, where there are several
    #[arg(long, global = true, value_name = "NAME", help_heading = COMMON)]
    fs: Option<String>,
    #[command(subcommand)]
    command: ParamCommand,
}

#[derive(Debug, Subcommand)]
enum ParamCommand {
    /// Show the parameters that are set
    List {
        /// All that the catalog knows as well, with their help
        #[arg(long)]
        all: bool,
        /// As JSON
        #[arg(long)]
        json: bool,
    },
    /// Show one: what it does and takes, its value on the MGS and on each server, who has set it
    Get {
        /// max_dirty_mb, osc.max_dirty_mb, or as lctl takes it
        name: String,
        /// As JSON
        #[arg(long)]
        json: bool,
    },
    /// Set one for good, and at once on the servers
    Set {
        /// NAME=VALUE; NAME+=N or NAME-=N from the present number; NAME alone edits the present value
        #[arg(value_name = "NAME[=VALUE]")]
        assignment: String,
        /// Although the name is not known, or the value is out of its range
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        acting: Acting,
    },
    /// Take a setting away, and give the servers what they had before it
    Unset {
        /// As for get
        name: String,
        #[command(flatten)]
        acting: Acting,
    },
    /// Show what was changed by hand, or has not reached a server; ends with 1 if there is any
    Diff {
        /// As JSON
        #[arg(long)]
        json: bool,
    },
}

/// Runs a subcommand.
pub async fn run(api: &Api, options: ParamOptions) -> Outcome {
    carry(api, options).await.unwrap_or_else(|outcome| outcome)
}

async fn carry(api: &Api, ParamOptions { fs, command }: ParamOptions) -> Result<Outcome, Outcome> {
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
            tell(&status, json, || show::list(&status, all, columns()))
        }
        ParamCommand::Get { name, json } => {
            let status = fetch(api, &path, Some(&name)).await?;
            tell(&status, json, || status.parameters.iter().map(|one| show::one(one, columns())).collect())
        }
        ParamCommand::Diff { json } => {
            let mut status = fetch(api, &path, None).await?;
            status.parameters.retain(|parameter| !parameter.differences.is_empty());
            tell(&status, json, || show::differences(&status, columns()))?;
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
        [] => Err(Outcome::failed("the configuration has no file system; `fs import` drafts one that runs")),
        _ => Err(Outcome::usage(&format!("of which file system? --fs {}", names.join(", --fs ")))),
    }
}

async fn fetch(api: &Api, path: &str, name: Option<&str>) -> Result<ParametersStatus, Outcome> {
    let query = name.map(|name| format!("?name={}", segment(name))).unwrap_or_default();
    api.get(&format!("{path}{query}")).await.map_err(Outcome::failed)
}

fn tell(status: &ParametersStatus, json: bool, text: impl FnOnce() -> String) -> Result<Outcome, Outcome> {
    if json {
        say(&serde_json::to_string_pretty(status).map_err(Outcome::failed)?);
    } else {
        print(&text());
        status.warnings.iter().for_each(|warning| complain(&format!("warning: {}", one_line(warning))));
    }
    Ok(Outcome::Done)
}

/// The name and the value that the argument of `set` means.
async fn new_value<'a>(api: &Api, path: &str, assignment: &'a str) -> Result<(&'a str, String), Outcome> {
    let present = async |name| -> Result<ParameterStatus, Outcome> {
        fetch(api, path, Some(name))
            .await?
            .parameters
            .pop()
            .ok_or_else(|| Outcome::failed("the manager's answer is empty"))
    };
    let Some((name, value)) = assignment.split_once('=') else {
        if !io::stdin().is_terminal() {
            return Err(Outcome::usage(&format!("there is no terminal to edit on: say {assignment}=VALUE")));
        }
        return Ok((assignment, edit::on_terminal(&present(assignment).await?)?));
    };
    let Some(stem) = name.strip_suffix(['+', '-']) else { return Ok((name, value.to_owned())) };
    let moved = edit::moved(&present(stem).await?, &name[stem.len()..], value);
    Ok((stem, moved.map_err(Outcome::failed)?))
}
