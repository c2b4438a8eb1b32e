//! Runs the `plan` and `apply` actions of storage plugins (`docs/reference/storage-plugins.md`).

use std::path::Path;
use std::time::Duration;

use coordinatool_base::error::{Context, Result};
use coordinatool_ha_model::jobs::task::PluginAction;
use coordinatool_system::plugin::{check_permissions, is_plugin, not_started};
use coordinatool_system::program;
use coordinatool_system::program::{Keep, RunError};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::process::Command;

use super::step::Step;

/// Shorter than the timeout of a query, so that the error names the plugin as the cause.
const PLAN_TIMEOUT: Duration = Duration::from_secs(25);
const MAX_PLAN_BYTES: usize = 64 << 10;

#[derive(Deserialize)]
#[serde(expecting = "an object with `plan`")]
struct PlanReply {
    plan: Vec<String>,
}

/// Parses the sentences of a plugin's plan, replacing control characters with spaces.
///
/// # Errors
/// Fails if the reply contains no plan, as with a plugin that can only list components.
pub fn parse_plan(reply: &str) -> Result<Vec<String>, String> {
    let PlanReply { plan } = serde_json::from_str(reply.trim_start_matches('\u{feff}')).map_err(|error| {
        format!(
            "the plugin returned no plan (a description of what the action would do), so the action cannot \
             run: {error}"
        )
    })?;
    Ok(plan.iter().map(|sentence| sentence.replace(char::is_control, " ")).collect())
}

/// Returns the plugin's description of the change, without applying it.
pub(super) async fn plan(folder: &Path, action: &PluginAction) -> Result<Vec<String>> {
    let mut command = command(folder, &action.plugin)?;
    request_plan(&mut command, action).await.context(&action.plugin)
}

async fn request_plan(command: &mut Command, action: &PluginAction) -> Result<Vec<String>> {
    let request = format!("{}\n", request("plan", action));
    let run = match program::run(command, request.as_bytes(), Keep::All(MAX_PLAN_BYTES), PLAN_TIMEOUT).await {
        Err(error @ RunError::Start(_)) => return Err(not_started(error).into()),
        run => run?,
    };

    if !run.status.success() {
        let stderr = run.errors.text();
        return Err(stderr
            .trim()
            .lines()
            .last()
            .map_or_else(|| run.status.to_string(), str::to_owned)
            .into());
    }
    Ok(parse_plan(&run.output.text())?)
}

/// Runs the plugin to apply the change.
pub(super) async fn apply(step: &Step<'_>, action: &PluginAction) -> Result {
    // Require a plan first. A plugin that can only list components may ignore `apply`, and exit successfully
    // without changing anything.
    plan(&step.paths.plugins, action).await?.iter().for_each(|sentence| step.note(sentence));

    let mut request = request("apply", action);
    request["secrets"] = json!(step.secrets);
    let line = format!("{} {} {}", action.plugin, action.action, action.component);
    let mut command = command(&step.paths.plugins, &action.plugin)?;
    Ok(step.execute(&line, &mut command, format!("{request}\n").as_bytes()).await?)
}

fn command(folder: &Path, name: &str) -> Result<Command> {
    let path = folder.join(name);
    if !is_plugin(name) || !path.is_file() {
        return Err(format!("there is no plugin {name} in {}", folder.display()).into());
    }
    check_permissions(&path)?;
    Ok(program::command(path))
}

fn request(kind: &str, action: &PluginAction) -> Value {
    json!({
        "version": 1,
        "action": kind,
        "host": coordinatool_system::hostname(),
        "change": action.action,
        "component": action.component,
        "arguments": action.arguments,
    })
}
