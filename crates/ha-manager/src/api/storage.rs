//! `/api/v1/ha/hosts/{id}/storage`: a storage plugin changes something.

use std::collections::BTreeMap;

use axum::body::Bytes;
use axum::extract::Path;
use axum::response::Response;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config::Secret;
use coordinatool_ha_model::ids::HostId;
use coordinatool_ha_model::jobs::order::JobOrder;
use coordinatool_ha_model::jobs::task::{PluginAction, Query, Secrets};
use coordinatool_http::body;
use coordinatool_http::envelope::Problem;
use serde::Deserialize;
use serde_json::Value;

use super::commands::{Notes, check_reason, order_with_notes};
use super::{Operator, refusals};

/// No body is longer, in bytes: it must fit into an order.
const MAX_BODY: usize = 64 << 10;
/// Bytes of the name of a plugin, an action, a component or an argument, as in the answers of plugins.
const MAX_NAME: usize = 200;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Body {
    plugin: String,
    action: String,
    component: String,
    #[serde(default)]
    arguments: BTreeMap<String, String>,
    /// Of any type here: serde would quote what has the wrong one.
    secrets: Option<Value>,
    reason: Option<String>,
    #[serde(default)]
    dry_run: bool,
}

fn wrong(what: &str) -> Problem {
    Problem::new(ErrorKind::InvalidBody, format!("the body: {what}"))
}

impl Body {
    fn parse(bytes: &Bytes) -> Result<Self, Problem> {
        if bytes.len() > MAX_BODY {
            return Err(wrong(&format!("more than {MAX_BODY} bytes")));
        }
        let body: Self = body::parse(bytes)?;
        check_reason(body.reason.as_deref())?;
        let names = [("plugin", &body.plugin), ("action", &body.action), ("component", &body.component)];
        for (member, name) in names.into_iter().chain(body.arguments.keys().map(|name| ("arguments", name))) {
            if name.is_empty() || name.len() > MAX_NAME || name.contains(char::is_control) {
                return Err(wrong(&format!("{member}: a name is one line of 1 to {MAX_NAME} bytes")));
            }
        }
        Ok(body)
    }
}

fn secrets(given: Option<Value>) -> Result<Secrets, Problem> {
    let texts = given.map_or(Ok(BTreeMap::new()), serde_json::from_value);
    let texts = texts.map_err(|_| wrong("secrets: names with texts are expected"))?;
    Ok(texts.into_iter().map(|(name, text)| (name, Secret(text))).collect())
}

/// `POST /api/v1/ha/hosts/{id}/storage`. What the plugin has no plan for is refused.
pub async fn change(operator: Operator, Path(host): Path<HostId>, bytes: Bytes) -> Result<Response, Problem> {
    let Body { plugin, action, component, arguments, secrets: given, reason, dry_run } = Body::parse(&bytes)?;
    let action = PluginAction { plugin, action, component, arguments };
    let secrets = secrets(given)?;
    let plan =
        operator.0.manager.query(&host, Query::Plugin(action.clone())).await.map_err(refusals::problem)?;
    let command = Command::Jobs { order: Box::new(JobOrder::Plugin { host, action, secrets }), config: None };
    order_with_notes(&operator, command, reason, dry_run, Notes { after: plan, ..Notes::default() }).await
}
