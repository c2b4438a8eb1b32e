//! Previews a rule. That reads the whole index, so only one preview runs at a time, and a slow one continues
//! after its request has ended.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_http::body;
use coordinatool_http::envelope::{Problem, success};
use coordinatool_policy_api::replies::RulePreview;
use coordinatool_policy_core::config::Config;
use coordinatool_policy_core::policy::Rule;
use tokio::sync::Mutex;
use tokio::task::{JoinHandle, spawn_blocking};

use super::controls::find_rule;
use super::{ApiResult, active_term};
use crate::commands::preview_rule;
use crate::service::engine::Engine;

/// How long a request waits for the result.
const MAX_WAIT: Duration = Duration::from_secs(20);
/// How long the result of a slow preview is kept for the next request.
const RESULT_LIFETIME: Duration = Duration::from_secs(600);

/// The preview that is running, or whose result no request has taken yet.
#[derive(Default)]
pub(crate) struct Previews(Mutex<Option<Started>>);

struct Started {
    rule: String,
    config: Arc<Config>,
    /// Returns the result and the time of its end.
    task: JoinHandle<(Result<RulePreview, String>, Instant)>,
}

/// Responds with null if the preview has not ended in time. The client then repeats the request.
pub(super) async fn preview(
    State(engine): State<Arc<Engine>>,
    Path(name): Path<String>,
    bytes: Bytes,
) -> ApiResult {
    body::nothing(&bytes)?;
    active_term(&engine)?;
    let config = engine.config();
    let rule = find_rule(&config.policy, &name)?;

    let result = tokio::time::timeout(MAX_WAIT, engine.previews.result_for(&config, rule)).await;
    let failure =
        |error| Problem::new(ErrorKind::Conflict, format!("cannot preview the rule {name}: {error}"));
    Ok(success(StatusCode::OK, result.ok().transpose().map_err(failure)?))
}

impl Previews {
    async fn result_for(&self, config: &Arc<Config>, rule: &Rule) -> Result<RulePreview, String> {
        let mut slot = self.0.lock().await;
        loop {
            let started = slot.get_or_insert_with(|| Started::new(config, rule));
            let ended = (&mut started.task).await;
            let is_wanted = started.rule == rule.name && Arc::ptr_eq(&started.config, config);
            *slot = None;

            let (result, ended_at) = ended.map_err(|error| error.to_string())?;
            if is_wanted && ended_at.elapsed() < RESULT_LIFETIME {
                return result;
            }
        }
    }
}

impl Started {
    fn new(config: &Arc<Config>, rule: &Rule) -> Self {
        let own_config = Config::clone(config);
        let own_rule = rule.clone();
        let task = spawn_blocking(move || {
            let result = preview_rule(own_config, &own_rule).map_err(|error| error.to_string());
            (result, Instant::now())
        });
        Self { rule: rule.name.clone(), config: Arc::clone(config), task }
    }
}
