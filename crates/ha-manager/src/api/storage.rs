//! `/api/v1/ha/hosts/{id}/storage`: runs an action of a storage plugin.

use std::collections::BTreeMap;

use axum::body::Bytes;
use axum::extract::Path;
use coordinatool_alert::receiver::Secret;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::jobs::order::JobOrder;
use coordinatool_ha_model::jobs::task::{PluginAction, Query, Secrets};
use coordinatool_http::body;
use coordinatool_http::envelope::Problem;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use super::ApiResult;
use super::commands::{Notes, check_reason, submit_with_notes};
use super::{Operator, refusals};

/// The size limit of the request body, which must fit into one operation sent to the agent.
const MAX_BODY_BYTES: usize = 64 << 10;
/// The length limit of the name of a plugin, action, component or argument. The same limit applies to plugin
/// output.
const MAX_NAME_BYTES: usize = 200;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Body {
    plugin: String,
    action: String,
    component: String,
    #[serde(default)]
    arguments: BTreeMap<String, String>,
    /// Arguments that are neither stored nor shown.
    // Accepts any JSON value, because serde's error for a wrong type would quote the secret.
    #[schemars(with = "Option<BTreeMap<String, String>>")]
    secrets: Option<Value>,
    reason: Option<String>,
    #[serde(default)]
    dry_run: bool,
}

fn invalid_body(message: &str) -> Problem {
    Problem::new(ErrorKind::InvalidBody, format!("the body: {message}"))
}

impl Body {
    fn parse(bytes: &Bytes) -> Result<Self, Problem> {
        if bytes.len() > MAX_BODY_BYTES {
            return Err(invalid_body(&format!("more than {MAX_BODY_BYTES} bytes")));
        }
        let body: Self = body::parse(bytes)?;
        check_reason(body.reason.as_deref())?;
        let names = [("plugin", &body.plugin), ("action", &body.action), ("component", &body.component)];
        for (member, name) in names.into_iter().chain(body.arguments.keys().map(|name| ("arguments", name))) {
            if name.is_empty() || name.len() > MAX_NAME_BYTES || name.contains(char::is_control) {
                return Err(invalid_body(&format!(
                    "{member}: a name must be one line of 1 to {MAX_NAME_BYTES} bytes"
                )));
            }
        }
        Ok(body)
    }
}

fn secrets(given: Option<Value>) -> Result<Secrets, Problem> {
    let texts = given.map_or(Ok(BTreeMap::new()), serde_json::from_value);
    let texts = texts.map_err(|_| invalid_body("secrets: expected an object with string values"))?;
    Ok(texts.into_iter().map(|(name, text)| (name, Secret(text))).collect())
}

/// `POST /api/v1/ha/hosts/{id}/storage`. The action is refused unless the plugin returns a plan for it.
pub(super) async fn change(operator: Operator, Path(host): Path<HostId>, bytes: Bytes) -> ApiResult {
    let Body { plugin, action, component, arguments, secrets: given, reason, dry_run } = Body::parse(&bytes)?;
    let action = PluginAction { plugin, action, component, arguments };
    let secrets = secrets(given)?;
    let plan =
        operator.0.manager.query(&host, Query::Plugin(action.clone())).await.map_err(refusals::problem)?;
    let command = Command::Jobs { order: Box::new(JobOrder::Plugin { host, action, secrets }), config: None };
    submit_with_notes(&operator, command, reason, dry_run, Notes { after: plan, ..Notes::default() }).await
}
