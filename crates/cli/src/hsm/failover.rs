//! `ctool hsm switchover`, and the status of a daemon that may be a standby.

use std::time::Duration;

use coordinatool_base::api_error::ErrorKind;
use coordinatool_cli_common::api::{Api, ApiError, Failure};
use coordinatool_cli_common::console::print;
use coordinatool_cli_common::text::one_line;
use coordinatool_hsm_api::{ApiAlert, Failover, SwitchedOver, Switchover};
use hyper::Method;
use serde_json::{Value, json};

use crate::options::hsm::SwitchoverOptions;
use crate::outcome::{CommandError, CommandResult, Outcome, parse_response, print_json};
use crate::output::status::StandbyStatus;

/// How long a status query waits for a takeover before it shows a standby's view instead.
pub(crate) const STATUS_TAKEOVER_TIMEOUT: Duration = Duration::from_secs(4);

/// Runs `ctool hsm switchover`.
pub(crate) async fn switchover(api: &Api, options: SwitchoverOptions) -> CommandResult {
    let body = json!(Switchover { to: options.to });
    let result = api.request(Method::POST, "/api/v1/hsm/switchover", Some(&body), Duration::ZERO).await;
    if let Err(Failure { kind: Some(ErrorKind::UnknownPath), .. }) = result {
        let text = "cannot switch over: this daemon's version has no failover";
        return Err(CommandError::Failed(text.to_owned()));
    }
    let response: Value = result.map_err(ApiError::from)?;

    if options.plain.json {
        print_json(&response)?;
    } else {
        let SwitchedOver { from, to, took_ms, .. } = parse_response(&response)?;
        let [from, to] = [from, to].map(|name| one_line(&name));
        print(&format!(
            "{to} is now the active daemon, and {from} is a standby; the switchover took {took_ms} ms\n"
        ));
    }
    Ok(Outcome::Done)
}

/// Returns the active daemon's status unchanged, or else a [`StandbyStatus`].
pub(crate) async fn query_status(api: &Api, takeover_timeout: Duration) -> Result<Value, ApiError> {
    let api = api.clone().with_takeover_timeout(takeover_timeout);
    match api.request(Method::GET, "/api/v1/hsm/status", None, Duration::ZERO).await {
        Err(Failure { kind: Some(ErrorKind::Standby), error, .. }) => {
            let queue_unavailable = error.to_string();
            let Ok(failover) = api.get::<Failover>("/api/v1/hsm/failover").await else { return Err(error) };
            let alerts = failover.hsm_alerts().into_iter().map(ApiAlert::from).collect();
            Ok(json!(StandbyStatus { alerts, failover, queue_unavailable }))
        }
        result => Ok(result?),
    }
}
