//! `ctool hsm switchover`, and the status of a daemon that may be a standby.

use std::time::Duration;

use clap::Args;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_cli_common::api::{Api, ApiError, Failure};
use coordinatool_cli_common::console::print;
use coordinatool_cli_common::table::{Table, page};
use coordinatool_cli_common::text::one_line;
use coordinatool_hsm_core::ops::{Alert, Failover, SwitchedOver, Switchover};
use coordinatool_hsm_text::daemon_role;
use hyper::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::options::Plain;
use super::{Outcome, Run, Stop, live, parse_response, print_json};

/// How long a status query waits for a takeover before it shows a standby's view instead.
pub(crate) const STATUS_TAKEOVER_TIMEOUT: Duration = Duration::from_secs(4);

/// Options of `ctool hsm switchover`.
#[derive(Debug, Clone, Args)]
pub struct SwitchoverOptions {
    /// The standby that becomes active, as `ctool hsm status` names it [default: any healthy standby]
    #[arg(long, value_name = "NAME")]
    pub to: Option<String>,
    #[command(flatten)]
    pub plain: Plain,
}

/// Runs `ctool hsm switchover`.
pub(crate) async fn switchover(api: &Api, options: SwitchoverOptions) -> Run {
    let body = json!(Switchover { to: options.to });
    let response: Value = match api
        .request(Method::POST, "/api/v1/hsm/switchover", Some(&body), Duration::ZERO)
        .await
    {
        Err(Failure { kind: Some(ErrorKind::UnknownPath), .. }) => {
            return Err(Stop::Failed("cannot switch over: this daemon's version has no failover".to_owned()));
        }
        result => result.map_err(ApiError::from)?,
    };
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

/// The status that is shown instead of the active daemon's, if only a standby can be queried.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StandbyStatus {
    pub failover: Failover,
    pub alerts: Vec<Alert>,
    /// Why the active daemon's status is missing.
    pub queue_unavailable: String,
}

impl StandbyStatus {
    /// Returns whether a result of [`query_status`] has this type.
    pub fn matches(status: &Value) -> bool {
        status.get("queue_unavailable").is_some()
    }
}

/// Returns the active daemon's status unchanged, or else a [`StandbyStatus`].
pub(crate) async fn query_status(api: &Api, takeover_timeout: Duration) -> Result<Value, ApiError> {
    let api = api.clone().with_takeover_timeout(takeover_timeout);
    match api.request(Method::GET, "/api/v1/hsm/status", None, Duration::ZERO).await {
        Err(Failure { kind: Some(ErrorKind::Standby), error, .. }) => {
            let queue_unavailable = error.to_string();
            let Ok(failover) = api.get::<Failover>("/api/v1/hsm/failover").await else { return Err(error) };
            Ok(json!(StandbyStatus { alerts: failover.alerts(), failover, queue_unavailable }))
        }
        result => Ok(result?),
    }
}

/// Renders a result of [`query_status`].
pub(crate) fn render_status(status: &Value, columns: usize) -> Result<String, Stop> {
    if !StandbyStatus::matches(status) {
        return Ok(live::overview(&parse_response(status)?, columns));
    }
    let StandbyStatus { failover, alerts, queue_unavailable } = parse_response(status)?;
    let mut out = format!("{}: {}\n", one_line(&failover.name), daemon_role(failover.role));
    if alerts.is_empty() {
        out.push_str("no failover alerts\n");
    }
    live::alerts(&alerts, columns, &mut out);
    daemons(&failover, columns, &mut out);
    out.push('\n');
    let note = format!("requests, movers and other alerts are not shown: {}", one_line(&queue_unavailable));
    out.push_str(&page(&note, columns));
    Ok(out)
}

/// Appends a table of the active daemon and the standbys.
pub(super) fn daemons(failover: &Failover, columns: usize, out: &mut String) {
    let mut table = Table::new(&["DAEMON", "ROLE", "HEALTH", "VERSION", "NOTE"]);
    for daemon in &failover.daemons {
        table.row(vec![
            one_line(&daemon.name),
            daemon_role(daemon.role).to_owned(),
            if daemon.healthy { "healthy" } else { "unhealthy" }.to_owned(),
            one_line(&daemon.version),
            coordinatool_hsm_text::daemon_note(failover, daemon),
        ]);
    }
    if !table.is_empty() {
        out.push('\n');
        table.print(columns, out);
    }
}
