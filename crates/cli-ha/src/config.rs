//! `ctool ha config`: the configuration in force, its history, and the files of a manager.

use clap::Subcommand;
use coordinatool_cli_common::api::{Api, ApiError, Failure};
use coordinatool_cli_common::console::{print, print_error, say};
use coordinatool_cli_common::text::{moment, one_line};
use coordinatool_ha_model::config::replication::{FilesDifference, History, InForce, Version};
use hyper::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::act::{Order, is_invalid_configuration};
use crate::options::Asking;
use crate::{Outcome, confirmation};

/// The subcommands of `ctool ha config`.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Print the configuration in force, and who last changed it
    ///
    /// The output includes the file systems of ha.d. It omits comments and the etcd keys, and hides values
    /// that look like secrets.
    Show {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show how this manager's files differ from the configuration in force
    ///
    /// Each line is a change that loading the files would make. The exit code is 1 if there is a difference.
    Diff {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// List the versions of the configuration, with their authors and changes
    History {
        /// Print one JSON object per line
        #[arg(long)]
        json: bool,
    },
    /// Update this manager's files to the configuration in force (with etcd)
    ///
    /// The old text of each changed file is kept in FILE.edited. Drafts of new file systems are not changed.
    /// The command works only on a manager's host, and not with --server.
    Pull(Asking),
    /// Load this manager's files even if that undoes newer changes
    ///
    /// This is `ctool ha reload` without the check that the files are based on the configuration in force.
    Push(Asking),
}

pub(super) async fn run(api: &Api, command: ConfigCommand) -> Outcome {
    let result = match command {
        ConfigCommand::Show { json } => show(api, json).await,
        ConfigCommand::Diff { json } => diff(api, json).await,
        ConfigCommand::History { json } => history(api, json).await,
        ConfigCommand::Pull(asking) => Ok(pull(api, asking).await),
        ConfigCommand::Push(asking) => Ok(confirmation::reload(api, asking, true).await),
    };
    result.unwrap_or_else(|failure| {
        match &failure.error {
            ApiError::Refused { status: StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED, .. } => {
                print_error("cannot query the configuration: the leading manager runs an earlier release");
            }
            error => print_error(&error.to_string()),
        }
        if is_invalid_configuration(&failure) { Outcome::BadConfiguration } else { Outcome::Failed }
    })
}

async fn get<T: DeserializeOwned>(api: &Api, path: &str) -> Result<T, Failure> {
    api.request(Method::GET, &format!("/api/v1/ha/{path}"), None, std::time::Duration::ZERO).await
}

fn heading(Version { version, at, by, reason, host, .. }: &Version) -> String {
    let reason = reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    one_line(&format!("version {version}, {}, loaded on {host} by {by}{reason}", moment(*at)))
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
            list(&version.changes);
        }
    }
    Ok(Outcome::Done)
}

async fn diff(api: &Api, json: bool) -> Result<Outcome, Failure> {
    let difference: FilesDifference = get(api, "config/diff").await?;
    let FilesDifference { version, host, file, changes, undone } = &difference;
    let files = one_line(&format!("{file} and ha.d on {host}"));
    if json {
        say(&json!(difference).to_string());
    } else if changes.is_empty() {
        say(&format!("{files} match the configuration in force (version {version})"));
    } else {
        say(&format!("loading {files} would change the configuration in force (version {version}):"));
        list(changes);
        if !undone.is_empty() {
            say(
                "the files are not based on that version; a reload is refused because it would undo newer changes:",
            );
            list(undone);
            say(
                "run `ctool ha config pull` to update the files, or `ctool ha config push` to load them anyway",
            );
        }
    }
    Ok(if changes.is_empty() { Outcome::Done } else { Outcome::Failed })
}

fn list(changes: &[String]) {
    changes.iter().for_each(|change| say(&format!("  {}", one_line(change))));
}

async fn pull(api: &Api, asking: Asking) -> Outcome {
    // A standby's copy of the state can be a moment behind the leader. Without a leader, that copy is the best source.
    let version = get::<History>(api, "config/history").await.ok().map(|history| history.number().0);
    confirmation::confirm(
        api,
        Order::at("config/pull", "configuration").with_some("version", version),
        asking,
    )
    .await
}
