//! `ctool hsm capacity`: tells a policy engine how many more archive requests to submit.

use std::time::Duration;

use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::console::{print, print_error};
use coordinatool_cli_common::text::{count, one_line, span};
use coordinatool_hsm_api::{Alert, AlertKind, Load, Mover, Severity, Status, Top};
use serde::Serialize;

use crate::options::hsm::CapacityOptions;
use crate::outcome::{CommandResult, Outcome, print_json};

/// The remaining capacity of one archive id.
#[derive(Debug, PartialEq, Serialize)]
struct Capacity {
    archive_id: u32,
    /// The number of archive requests that may be submitted now.
    #[serde(rename = "room")]
    free_requests: u64,
    waiting: u64,
    running: u64,
    /// Completed archive requests per second, over about the last minute.
    rate: f64,
    /// The estimated time to complete the current requests. `None` if the rate is zero.
    #[serde(rename = "seconds")]
    backlog_seconds: Option<f64>,
    /// Why the capacity is zero, if the cause is not the queue length.
    obstacle: Option<String>,
}

impl Capacity {
    /// Computes the number of additional requests that may be submitted. `load` covers the archive
    /// requests of this archive id. The number is 0 while an alert blocks the archive or no mover is
    /// available for it.
    fn new(options: &CapacityOptions, load: &Load, alerts: &[Alert], movers: &[Mover]) -> Self {
        let archive_id = options.archive;
        let outstanding = load.waiting + load.running;

        // `--most` limits the outstanding requests. `--within` also limits them to the number that can
        // complete in that time. This number is known only if a rate has been measured.
        let mut limit = options.most;
        let mut backlog_seconds = None;
        if load.rate > 0.0 {
            backlog_seconds = Some(outstanding as f64 / load.rate);
            if let Some(time) = options.within {
                limit = limit.min((time.as_secs_f64() * load.rate) as u64);
            }
        }

        let obstacle = obstacle(archive_id, alerts, movers);
        let free_requests = if obstacle.is_some() { 0 } else { limit.saturating_sub(outstanding) };
        Self {
            archive_id,
            free_requests,
            waiting: load.waiting,
            running: load.running,
            rate: load.rate,
            backlog_seconds,
            obstacle,
        }
    }

    /// Explains why the capacity is zero.
    fn why_zero(&self) -> String {
        let takes = self
            .backlog_seconds
            .and_then(|backlog_seconds| Duration::try_from_secs_f64(backlog_seconds).ok());
        let takes = takes.map(|time| format!(", which will take about {}", span(time))).unwrap_or_default();
        self.obstacle.clone().unwrap_or_else(|| {
            format!("{} queued and {} running{takes}", count(self.waiting, "request"), self.running)
        })
    }
}

/// Returns why no request for this archive id can run at the moment.
fn obstacle(archive_id: u32, alerts: &[Alert], movers: &[Mover]) -> Option<String> {
    if let Some(alert) = alerts.iter().find(|alert| blocks_archive(alert, archive_id)) {
        return Some(one_line(&alert.text));
    }
    if !movers.iter().any(|mover| is_available(mover, archive_id)) {
        return Some("no mover is available for this archive id".to_owned());
    }
    None
}

fn blocks_archive(alert: &Alert, archive_id: u32) -> bool {
    match AlertKind::from_name(&alert.kind) {
        AlertKind::Locked => true,
        // The alert is only a warning while some movers can still write to the archive.
        AlertKind::ArchivePaused => {
            alert.about.parse() == Ok(archive_id) && alert.severity == Severity::Critical
        }
        _ => false,
    }
}

fn is_available(mover: &Mover, archive_id: u32) -> bool {
    let serves = mover.archive_ids.is_empty() || mover.archive_ids.contains(&archive_id);
    mover.is_mover && mover.connected && !mover.drained && mover.quarantined.is_none() && serves
}

/// Runs `ctool hsm capacity`. The exit code is 3 if the capacity is zero.
pub async fn capacity(api: &Api, options: &CapacityOptions) -> CommandResult {
    // `top` has the load of each action and archive id. Its list of tags is not needed.
    let top: Top = api.get("/api/v1/hsm/top?tags=0").await?;
    let status: Status = api.get("/api/v1/hsm/status").await?;
    let movers: Vec<Mover> = api.get("/api/v1/hsm/movers").await?;

    // A class is one action for one archive id. A class without requests is not listed, and has no load.
    let class =
        top.classes.iter().find(|class| class.action == "ARCHIVE" && class.archive_id == options.archive);
    let load = class.map(|class| class.load.clone()).unwrap_or_default();
    let capacity = Capacity::new(options, &load, &status.alerts, &movers);

    if options.plain.json {
        print_json(&capacity)?;
    } else {
        print(&format!("{}\n", capacity.free_requests));
    }

    if capacity.free_requests > 0 {
        return Ok(Outcome::Done);
    }
    print_error(&format!(
        "archive {} has no capacity for more requests: {}",
        capacity.archive_id,
        capacity.why_zero()
    ));
    Ok(Outcome::Nothing)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::common::JsonOption;

    #[test]
    fn capacity_is_limited_by_queue_length_and_time() {
        let options = |most, minutes: Option<u64>| CapacityOptions {
            archive: 2,
            most,
            within: minutes.map(|minutes| Duration::from_secs(60 * minutes)),
            plain: JsonOption::default(),
        };
        let load = |waiting, rate| Load { waiting, running: 10, rate, ..Load::default() };
        let movers = [Mover { is_mover: true, connected: true, archive_ids: vec![2], ..Mover::default() }];
        let free_requests =
            |options: &CapacityOptions, load: &Load| Capacity::new(options, load, &[], &movers).free_requests;
        assert_eq!(free_requests(&options(1000, None), &load(90, 1.0)), 900);
        assert_eq!(free_requests(&options(1000, None), &load(5000, 1.0)), 0);
        assert_eq!(free_requests(&options(1000, Some(5)), &load(90, 1.0)), 200, "300 in five minutes");
        assert_eq!(
            free_requests(&options(1000, Some(5)), &load(0, 0.0)),
            990,
            "no rate has been measured yet"
        );
        let alert = |kind: &str, about: &str| Alert {
            kind: kind.into(),
            about: about.into(),
            text: "archive 2 is full".into(),
            severity: Severity::Critical,
            ..Alert::default()
        };
        let with = |alert| Capacity::new(&options(1000, None), &load(0, 1.0), &[alert], &movers);
        assert_eq!(with(alert("archive_paused", "1")).free_requests, 990);
        assert_eq!(
            (with(alert("archive_paused", "2")).free_requests, with(alert("locked", "")).free_requests),
            (0, 0)
        );
        assert_eq!(with(alert("archive_paused", "2")).why_zero(), "archive 2 is full");
        let drained = [Mover { drained: true, ..movers[0].clone() }];
        assert_eq!(
            Capacity::new(&options(10, None), &load(0, 1.0), &[], &drained).why_zero(),
            "no mover is available for this archive id"
        );
        let full = Capacity::new(&options(10, None), &load(50, 1.0), &[], &movers);
        assert_eq!(full.why_zero(), "50 requests queued and 10 running, which will take about 1 min");
    }
}
