//! Undeletes files for an administrator. The engine runs its own program's command `undelete`, so that a
//! mount or an archive that hangs stalls no thread of the engine.

use std::io;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{ConnectInfo, State};
use axum::http::StatusCode;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_cli_common::text::shown;
use coordinatool_http::body;
use coordinatool_http::envelope::{Problem, success};
use coordinatool_policy_api::file::Amount;
use coordinatool_policy_api::replies::{MAX_LISTED_FILES, UndeleteResult, UndeletedPath};
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

use super::{ApiResult, Operator, active_term};
use crate::commands::{Exit, Shortcoming};
use crate::service::children::own_program;

/// How long a request waits for the undelete. This is shorter than the timeout of the web UI.
const MAX_WAIT: Duration = Duration::from_secs(50);
const MAX_WARNINGS: usize = 10;

/// The body of `undelete`.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct UndeleteRequest {
    /// The former path of a file or directory: absolute, or relative to the engine's mount point.
    path: String,
    /// Selects only the files that were deleted within this time.
    since_seconds: Option<u32>,
    /// Reports the result, and changes nothing.
    #[serde(default)]
    dry_run: bool,
}

/// A line of `undelete --json`.
#[derive(Deserialize)]
#[serde(untagged)]
enum Line {
    Summary {
        summary: Summary,
    },
    File {
        path: String,
        #[serde(default)]
        shortcomings: Vec<Shortcoming>,
        error: Option<String>,
    },
}

#[derive(Deserialize)]
struct Summary {
    undeleted: Amount,
    directories: u64,
    older_versions: u64,
    other_attributes: u64,
    failed: u64,
}

/// Responds when the undelete has ended, or after `MAX_WAIT`. A dry run is then killed, but a real one
/// continues.
pub(super) async fn undelete((State(engine), ConnectInfo(caller)): Operator, bytes: Bytes) -> ApiResult {
    let request: UndeleteRequest = body::parse(&bytes)?;
    if request.path.is_empty() || request.path.contains('\0') {
        return Err(Problem::new(ErrorKind::InvalidBody, "`path` must be the path of a file or directory"));
    }
    active_term(&engine)?;

    let path = engine.config().mount.join(&request.path);
    let command = command(&engine.policy_path, &path, &request);
    if request.dry_run {
        let too_slow = "the dry run takes too long; choose a smaller tree, or use `ctool undelete --dry-run`";
        let result = timeout(MAX_WAIT, run(command)).await;
        return Ok(success(
            StatusCode::OK,
            result.map_err(|_| Problem::new(ErrorKind::Conflict, too_slow))??,
        ));
    }

    let Some(exit_guard) = engine.children.delay_exit().await else {
        return Err(Problem::new(ErrorKind::Conflict, "the engine is stopping; try again after its restart"));
    };
    let path = shown(&path);
    tracing::info!("command from {caller}: undelete {path}");
    let task = tokio::spawn(async move {
        let result = run(command).await;
        drop(exit_guard);
        match &result {
            Ok(UndeleteResult { undeleted, directories, changed, failed, .. }) => {
                tracing::info!(files = undeleted.files, directories, changed, failed, "undeleted {path}");
            }
            Err(problem) => tracing::warn!("cannot undelete {path}: {}", problem.errors.join("; ")),
        }
        result
    });
    let result = match timeout(MAX_WAIT, task).await {
        Ok(ended) => ended.map_err(|error| Problem::new(ErrorKind::Internal, error))??,
        Err(_) => UndeleteResult { finished: false, ..UndeleteResult::default() },
    };
    Ok(success(StatusCode::OK, result))
}

fn command(policy_path: &Path, path: &Path, request: &UndeleteRequest) -> Command {
    let mut command = own_program();
    command.args(["undelete", "--json", "--policy"]).arg(policy_path);
    if let Some(seconds) = request.since_seconds {
        command.arg(format!("--since={seconds}s"));
    }
    if request.dry_run {
        command.arg("--dry-run");
    }
    command.arg(path);

    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(request.dry_run);
    command
}

/// Fails if the command has printed no summary, as when no deleted file matches.
async fn run(command: Command) -> Result<UndeleteResult, Problem> {
    let failure = |error| Problem::new(ErrorKind::Internal, format!("cannot run the undelete: {error}"));
    let (result, status) = collect_output(command).await.map_err(failure)?;
    if result.finished {
        return Ok(result);
    }

    let kind = match status.code() {
        Some(code) if code == Exit::NoMatch as i32 => ErrorKind::NotFound,
        Some(code) if code == Exit::Usage as i32 => ErrorKind::InvalidBody,
        _ => ErrorKind::Conflict,
    };
    let cause = if result.warnings.is_empty() { status.to_string() } else { result.warnings.join("; ") };
    Err(Problem::new(kind, cause))
}

async fn collect_output(mut command: Command) -> io::Result<(UndeleteResult, ExitStatus)> {
    let mut child = command.spawn()?;
    let mut result = UndeleteResult::default();
    let mut warnings = Vec::new();
    tokio::try_join!(
        for_each_line(child.stdout.take(), |line| add_line(&mut result, line)),
        for_each_line(child.stderr.take(), |line| {
            // The last line has the error that has ended the command.
            warnings.truncate(MAX_WARNINGS - 1);
            warnings.push(line.to_owned());
        }),
    )?;
    Ok((UndeleteResult { warnings, ..result }, child.wait().await?))
}

async fn for_each_line(pipe: Option<impl AsyncRead + Unpin>, mut each: impl FnMut(&str)) -> io::Result<()> {
    let Some(pipe) = pipe else { return Ok(()) };
    let mut lines = BufReader::new(pipe).lines();
    while let Some(line) = lines.next_line().await? {
        each(&line);
    }
    Ok(())
}

fn add_line(result: &mut UndeleteResult, line: &str) {
    match serde_json::from_str(line) {
        Ok(Line::Summary { summary }) => {
            result.finished = true;
            result.undeleted = summary.undeleted;
            result.directories = summary.directories;
            result.changed = summary.older_versions + summary.other_attributes;
            result.failed = summary.failed;
        }
        Ok(Line::File { path, shortcomings, error }) => {
            let problems = error.into_iter().chain(shortcomings.iter().map(Shortcoming::to_string));
            let problem = problems.reduce(|all, next| format!("{all}; {next}"));

            // A long list must not hide the files with a problem.
            let position = match problem {
                Some(_) => result.files.partition_point(|file| file.problem.is_some()),
                None => result.files.len(),
            };
            result.files.insert(position, UndeletedPath { path, problem });
            result.files.truncate(MAX_LISTED_FILES);
        }
        Err(error) => tracing::warn!("cannot parse a line of the undelete's output: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_failure_is_listed_before_the_other_files() {
        let mut result = UndeleteResult::default();
        for _ in 0..2 * MAX_LISTED_FILES {
            add_line(&mut result, r#"{"path": "/m/good", "result": "undeleted"}"#);
        }
        add_line(&mut result, r#"{"path": "/m/bad", "result": "failed", "error": "no copy"}"#);
        assert_eq!((result.files.len(), result.files[0].path.as_str()), (MAX_LISTED_FILES, "/m/bad"));
    }
}
