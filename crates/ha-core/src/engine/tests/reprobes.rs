//! Tests of the probes that follow `ctool ha manage` and the end of a maintenance.

use std::time::Duration;

use coordinatool_ha_api::status::Phase;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::protocol::{Finished, FromAgent};

use super::harness::{Harness, finished, pair};

/// The OCF exit codes of a probe.
const RUNNING: i32 = 0;
const FAILED: i32 = 1;
const NOT_RUNNING: i32 = 7;

/// The ways in which a group becomes managed again.
#[derive(Debug, Clone, Copy)]
enum Resumption {
    Manage,
    MaintenanceEnded,
    MaintenanceExpired,
}

const RESUMPTIONS: [Resumption; 3] =
    [Resumption::Manage, Resumption::MaintenanceEnded, Resumption::MaintenanceExpired];
const MAINTENANCE_TIME: Duration = Duration::from_secs(60);

fn maintenance(time: Duration) -> Command {
    Command::Maintenance { target: Some("pool0".to_owned()), time }
}

impl Resumption {
    /// Returns a cluster in which the manager does not act on pool0, which runs on h0.
    fn suspended_cluster(self) -> Harness {
        let mut harness = Harness::at_home(pair());
        let command = match self {
            Self::Manage => Command::Unmanage { group: "pool0".into() },
            Self::MaintenanceEnded | Self::MaintenanceExpired => maintenance(MAINTENANCE_TIME),
        };
        harness.submit(command).unwrap();
        harness.log.clear();
        harness
    }

    fn resume(self, harness: &mut Harness) {
        match self {
            Self::Manage => drop(harness.submit(Command::Manage { group: "pool0".into() }).unwrap()),
            Self::MaintenanceEnded => drop(harness.submit(maintenance(Duration::ZERO)).unwrap()),
            Self::MaintenanceExpired => harness.run(MAINTENANCE_TIME),
        }
    }
}

/// Waits until a probe or monitor of a resource is pending on a host. `Harness::end` completes it.
fn hold_next_probe(harness: &mut Harness, resource: &str, host: &str) {
    harness.host(host).hung.insert(("monitor", resource.into()));
    harness.until("a probe is pending", |harness| !harness.hosts[host].unfinished.is_empty());
}

#[test]
fn a_probe_from_before_a_manual_move_stops_nothing() {
    for resumption in RESUMPTIONS {
        let mut harness = resumption.suspended_cluster();
        harness.host("h0").active.remove("pool0");
        harness.run(Duration::from_secs(15));
        hold_next_probe(&mut harness, "pool0", "h1");
        harness.host("h1").active.insert("pool0".into());

        resumption.resume(&mut harness);
        harness.run(Duration::from_secs(10));
        harness.end("h1", NOT_RUNNING);

        assert_eq!(harness.log, [""; 0], "{resumption:?}");
        assert_eq!(harness.group("pool0").phase, Phase::Frozen, "{resumption:?}");
    }
}

#[test]
fn a_monitor_from_before_a_manual_move_is_no_failure() {
    for resumption in RESUMPTIONS {
        let mut harness = resumption.suspended_cluster();
        hold_next_probe(&mut harness, "pool0", "h0");
        harness.host("h0").active.remove("pool0");
        harness.host("h1").active.insert("pool0".into());
        harness.host("h1").hung.insert(("monitor", "pool0".into()));

        resumption.resume(&mut harness);
        harness.end("h0", NOT_RUNNING);
        harness.run(Duration::from_secs(10));
        harness.end("h1", RUNNING);

        assert_eq!(harness.log, [""; 0], "{resumption:?}");
        assert_eq!(harness.group("pool0").phase, Phase::Frozen, "{resumption:?}");
        assert!(harness.engine.state().failures.is_empty(), "{resumption:?}");
    }
}

#[test]
fn a_member_is_restarted_only_after_all_members_were_probed() {
    for resumption in RESUMPTIONS {
        let mut harness = resumption.suspended_cluster();
        harness.host("h0").active.remove("ost0");
        hold_next_probe(&mut harness, "pool0", "h1");

        resumption.resume(&mut harness);
        harness.run(Duration::from_secs(10));
        assert_eq!(harness.log, [""; 0], "{resumption:?}");

        harness.end("h1", NOT_RUNNING);
        assert!(harness.is_on("pool0", "h0"), "{resumption:?}: {:?}", harness.log);
    }
}

#[test]
fn a_host_that_is_lost_during_the_probes_is_fenced() {
    let mut harness = Resumption::Manage.suspended_cluster();
    harness.host("h0").silent = true;
    let before = harness.now.mono;

    Resumption::Manage.resume(&mut harness);
    harness.runs_on("h1", "h1");

    assert!(harness.calls.contains(&"off h0".to_owned()), "{:?}", harness.calls);
    assert!(harness.now.mono.since(before) < Duration::from_secs(15));
}

#[test]
fn a_host_whose_probe_cannot_be_killed_is_fenced() {
    let mut harness = Resumption::Manage.suspended_cluster();
    hold_next_probe(&mut harness, "ost0", "h0");
    Resumption::Manage.resume(&mut harness);

    let probe = harness.host("h0").unfinished[0].clone();
    let FromAgent::Finished(result) = finished(probe.order, probe.resource.id, probe.action, FAILED) else {
        unreachable!()
    };
    harness.receive_from("h0", FromAgent::Finished(Finished { unfinished: true, ..result }));

    harness.runs_on("h1", "h1");
    assert!(harness.calls.contains(&"off h0".to_owned()), "{:?}", harness.calls);
}

#[test]
fn a_target_that_fails_after_a_manual_move_is_recovered() {
    let mut harness = Harness::new(super::configs::two_targets());
    harness.until("the target is running", |harness| harness.is_on("a", "h0"));
    harness.submit(Command::Unmanage { group: "a".into() }).unwrap();
    harness.host("h0").active.clear();
    harness.host("h1").active.insert("a".into());
    harness.run(Duration::from_secs(120));

    harness.host("h1").out_of_service.insert("a".into());
    harness.submit(Command::Manage { group: "a".into() }).unwrap();
    harness.until("the target is back on the healthy host", |harness| harness.is_on("a", "h0"));
}
