//! The leader's store in etcd, which replaces the journal: [`Leader`], and the tasks that perform its I/O.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::alert::DetailedAlert;
use coordinatool_ha_api::detailed_status::DetailedStatus;
use coordinatool_ha_api::status::{Alert, AlertKind};
use coordinatool_ha_core::election::etcd::{Error, Request, Response};
use coordinatool_ha_core::election::{Leader, Output};
use coordinatool_ha_core::engine::{Effect, Engine};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::standbys::Standbys;
use super::{Client, CopyFile, EtcdWarning};
use crate::journal::Report;

/// Work for the etcd task, which executes it in order.
enum Job {
    Request(Request),
    Deliver(Output),
}

/// The store of the leader when etcd is used.
pub(crate) struct EtcdStore {
    pub leader: Leader,
    pub standbys: Standbys,
    jobs: UnboundedSender<Job>,
    /// Each with the wall-clock time in nanoseconds at which it appeared.
    warnings: Vec<(EtcdWarning, i64)>,
    /// The time of the last health check that found a standby, or else of the first.
    alone_since: i64,
}

impl EtcdStore {
    /// Starts the store's tasks. The health of the etcd members is checked every `interval`.
    pub(crate) fn start(
        leader: Leader,
        client: Client,
        copy: CopyFile,
        interval: Duration,
        reports: UnboundedSender<Report>,
    ) -> Self {
        let (jobs, received) = unbounded_channel();

        let mut checker = client.with_new_connection();
        let health = reports.clone();
        tokio::task::spawn_local(async move {
            while health.send(Report::EtcdWarnings(checker.warnings().await)).is_ok() {
                tokio::time::sleep(interval).await;
            }
        });

        let standbys = Standbys::start(&leader, client.with_new_connection(), reports.clone());
        tokio::task::spawn_local(run_jobs(received, client, copy, reports));
        Self { leader, standbys, jobs, warnings: Vec::new(), alone_since: 0 }
    }

    /// Sends the next request to etcd if one is due. Returns the time at which to call this again.
    pub(crate) fn send_due_request(&mut self, now: Mono, engine: &Engine) -> Mono {
        if let Some(request) = self.leader.request_with_details(now, engine.state(), engine.event_details()) {
            // Sending cannot fail, because the task outlives the shell.
            let _ = self.jobs.send(Job::Request(request));
        }
        self.leader.next_deadline()
    }

    /// Handles [`Report::EtcdResponse`]. Returns the effects that were waiting for this confirmation from
    /// etcd.
    pub(crate) fn handle_response(&mut self, now: Mono, answer: Result<Response, Error>) -> Vec<Effect> {
        let mut confirmed = Vec::new();
        for output in self.leader.answered(now, answer) {
            match output {
                Output::Confirmed(effect) => confirmed.push(effect),
                output => drop(self.jobs.send(Job::Deliver(output))),
            }
        }
        confirmed
    }

    /// Handles [`Report::EtcdWarnings`].
    pub(crate) fn set_warnings(&mut self, now: Now, warnings: Vec<EtcdWarning>) {
        if !self.is_alone() || self.alone_since == 0 {
            self.alone_since = now.wall.0;
        }
        self.warnings = with_start_times(warnings, &self.warnings, now.wall.0);
    }

    /// Returns true if this manager reaches no agent, and a standby would do better.
    pub(crate) fn should_hand_over(&mut self, now: Now, engine: &Engine) -> bool {
        let detection_time = engine.config().settings.detection_time;
        let standbys = self.leader.standbys();
        self.standbys.monitor.should_hand_over(now.mono, standbys, detection_time, || engine.is_cut_off(now))
    }

    /// Returns an alert for each standby that is not ready to lead.
    pub(crate) fn standby_alerts(&self, now: Mono, engine: &Engine) -> Vec<Alert> {
        let alert = |standby| self.standbys.monitor.alert(standby, |host| engine.connected_for(host, now));
        self.leader.standbys().filter_map(alert).collect()
    }

    fn is_alone(&self) -> bool {
        self.leader.managers().len() == 1
    }

    /// Adds the list of managers to `status`, and the alerts about etcd and about a missing standby.
    pub(crate) fn add_to(&self, status: &mut DetailedStatus) {
        status.managers = self.leader.managers();

        for (warning, since) in &self.warnings {
            let alert = DetailedAlert::new(
                AlertKind::EtcdWarning,
                DetailedAlert::CLUSTER,
                warning.to_string(),
                *since,
            );
            status.alerts.push(alert.with_detail(&warning.identity()));
        }
        if self.is_alone() {
            let text = "no standby manager is available to take over";
            status.alerts.push(DetailedAlert::new(
                AlertKind::NoStandby,
                DetailedAlert::CLUSTER,
                text,
                self.alone_since,
            ));
        }
    }
}

async fn run_jobs(
    mut jobs: UnboundedReceiver<Job>,
    mut client: Client,
    mut copy: CopyFile,
    reports: UnboundedSender<Report>,
) {
    while let Some(job) = jobs.recv().await {
        let report = match job {
            Job::Request(request) => Report::EtcdResponse(client.send(&request).await),
            Job::Deliver(Output::Stored(commit)) => Report::Durable(commit),
            Job::Deliver(Output::Failing(why)) => Report::CannotStore(why),
            Job::Deliver(Output::Deposed(why)) => Report::LostLeadership(why.to_owned()),
            Job::Deliver(output) => match copy.write(output).await {
                Ok(()) => continue,
                Err(error) => Report::LostLeadership(error.to_string()),
            },
        };
        let _ = reports.send(report);
    }
}

/// A warning that is already `known` keeps its time.
fn with_start_times(
    warnings: Vec<EtcdWarning>,
    known: &[(EtcdWarning, i64)],
    now: i64,
) -> Vec<(EtcdWarning, i64)> {
    let with_time = |warning: EtcdWarning| {
        let earlier = known.iter().find(|(known, _)| known.identity() == warning.identity());
        (warning, earlier.map_or(now, |(_, since)| *since))
    };
    warnings.into_iter().map(with_time).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_warning_has_its_own_age() {
        let down = |member: &str, cause: &str| EtcdWarning::Unreachable {
            member: member.into(),
            cause: cause.into(),
        };
        let known = [(down("a", "timeout"), 1)];
        let warnings = with_start_times(vec![down("a", "refused"), down("b", "refused")], &known, 2);
        assert_eq!(warnings, [(down("a", "refused"), 1), (down("b", "refused"), 2)]);
    }
}
