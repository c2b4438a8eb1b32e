//! Table-driven tests of the start rule. They build the state through its transitions, without an engine.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::time::{Mono, Now, Wall};
use coordinatool_ha_api::ids::{Epoch, HostId, ManagerId, ManagerRun, OperationId};
use coordinatool_ha_api::ocf::Recovery;
use coordinatool_ha_model::config::{Config, Etcd, Host, Resource};
use coordinatool_ha_model::protocol::{Action, ResourceSpec};
use coordinatool_ha_model::state::State;

use super::MissingProof;
use crate::engine::event::{LostState, Start};
use crate::engine::parts::commands::Commands;
use crate::engine::parts::eligibility::Eligibility;
use crate::engine::parts::fencing::Fencing;
use crate::engine::parts::groups::Groups;
use crate::engine::parts::hosts::{Hosts, OffEvidence};
use crate::engine::parts::jobs::Jobs;
use crate::engine::parts::leadership::Leadership;
use crate::engine::parts::operations::PendingOperation;
use crate::engine::parts::resources::{DefinitionId, Observation, ObservedState, Resources};
use crate::engine::parts::service_nodes::Nids;
use crate::engine::view::View;

/// The time at which the start is first wanted, in seconds.
const WANTED: u64 = 100;
/// The time at which the rule is evaluated. `proof_age` is 5 s.
const DECIDED: u64 = 110;
const FRESH: u64 = 108;
/// A time after the start was wanted, but more than `proof_age` before the decision.
const AGED: u64 = 104;

const RUNNING: ObservedState = ObservedState::Running { degraded: false };
/// The first definition that a [`Fixture`] creates.
const OST: DefinitionId = DefinitionId(1);
const SECOND: DefinitionId = DefinitionId(2);

fn at(seconds: u64) -> Now {
    Now { mono: Mono(0) + Duration::from_secs(seconds), wall: Wall(0) }
}

fn spec(name: &str, device: &str) -> Arc<ResourceSpec> {
    let parameters = BTreeMap::from([("target".to_owned(), device.to_owned())]);
    Arc::new(ResourceSpec { id: name.into(), kind: "lustre/Lustre".to_owned(), parameters })
}

fn target() -> HostId {
    "target".into()
}

fn peer() -> HostId {
    "peer".into()
}

/// One resource with two connected candidates. It is about to start on `target`, which has a stopped-proof.
struct Fixture {
    config: Config,
    leadership: Leadership,
    hosts: Hosts,
    resources: Resources,
}

impl Fixture {
    fn new() -> Self {
        let start = Start {
            config: Config::default(),
            manage: true,
            state: State::default(),
            lost: LostState::No,
            new_manager: ManagerId(1),
            run: ManagerRun(1),
        };
        let leadership = Leadership::new(at(0), &start);
        let mut fixture = Self {
            config: start.config,
            leadership,
            hosts: Hosts::default(),
            resources: Resources::default(),
        };
        for id in [target(), peer()] {
            let host = Host {
                id: id.clone(),
                address: id.to_string(),
                port: 1,
                fencing: Vec::new(),
                self_protection: None,
                position: 0,
            };
            fixture.hosts.configure(&Arc::new(host), at(0));
            let (link, _) = fixture.hosts.begin_connecting(&id, at(0).mono).unwrap();
            fixture.hosts.registered(&id, link, at(0).mono);
        }
        let ost = spec("ost", "/dev/sdb");
        fixture.resources.configure(&ost, &Resource::identify(&ost), &[target(), peer()]);
        fixture.resources.open_proof_window(OST, at(WANTED).mono);
        fixture.observe(&target(), ObservedState::Stopped, FRESH, FRESH);
        fixture
    }

    fn observe(&mut self, host: &HostId, state: ObservedState, requested_at: u64, received_at: u64) {
        self.resources.observe(
            OST,
            host,
            Observation { state, requested_at: at(requested_at).mono, comment: None },
            at(received_at),
        );
    }

    fn probe_peer(&mut self, states: &[ObservedState]) {
        states.iter().for_each(|state| self.observe(&peer(), *state, FRESH, FRESH));
    }

    fn disconnect(&mut self, host: &HostId) {
        self.hosts.drop_link(host);
        self.resources.forget_host(host, Wall(0));
    }

    fn power_off(&mut self, host: &HostId, evidence: OffEvidence, read: u64) {
        self.disconnect(host);
        self.hosts.record_off_proof(host, evidence, at(read).mono);
    }

    /// Performs an orderly shutdown of the peer, in which the last probe reports `state`.
    fn shut_down_peer(&mut self, state: ObservedState) {
        self.hosts.begin_departure(&peer(), at(10).mono);
        self.observe(&peer(), state, 11, 11);
        self.hosts.allow_agent_exit(&peer());
        let since = self.hosts.complete_departure(&peer()).unwrap();
        self.resources.shutdown_completed(&peer(), since);
        self.disconnect(&peer());
    }

    fn add_former_on_peer(&mut self, spec: &Arc<ResourceSpec>) {
        self.resources.add_former(spec, &Resource::identify(spec), peer());
    }

    fn use_etcd(&mut self) {
        self.config.settings.etcd =
            Some(Etcd { members: Vec::new(), certificate: None, lease: Duration::ZERO });
    }

    fn missing(&self) -> Vec<MissingProof> {
        let view = View {
            config: &self.config,
            hsm: &Default::default(),
            state: &State::default(),
            leadership: &self.leadership,
            hosts: &self.hosts,
            resources: &self.resources,
            fencing: &Fencing::default(),
            groups: &Groups::default(),
            eligibility: &Eligibility::default(),
            nids: &Nids::default(),
            protections: &Default::default(),
            commands: &Commands::default(),
            jobs: &Jobs::default(),
        };
        view.missing_for_start(OST, &target(), at(DECIDED).mono)
    }
}

fn order_on_peer(action: Action) -> (OperationId, PendingOperation) {
    let id = OperationId { epoch: Epoch(1), run: ManagerRun(1), number: 1 };
    (id, PendingOperation { host: peer(), definition: OST, action, at: at(FRESH).mono })
}

/// A description, the events after the common setup, and the proof that is then missing.
type Case = (&'static str, fn(&mut Fixture), Option<MissingProof>);

fn check(setup: fn(&mut Fixture), cases: &[Case]) {
    for (name, events, expected) in cases {
        let mut fixture = Fixture::new();
        setup(&mut fixture);
        events(&mut fixture);
        assert_eq!(fixture.missing(), expected.as_slice(), "{name}");
    }
}

#[test]
fn a_connected_peer_needs_a_stopped_proof() {
    use ObservedState::{Failed, NotInstalled, Stopped};
    let probe = || Some(MissingProof::NeedsProbe(peer(), OST));
    let active = || Some(MissingProof::MayBeActive(peer(), OST));
    let cases: &[Case] = &[
        ("never probed", |_| {}, probe()),
        ("stopped", |f| f.probe_peer(&[Stopped]), None),
        ("not installed", |f| f.probe_peer(&[NotInstalled]), None),
        ("running", |f| f.probe_peer(&[RUNNING]), active()),
        ("the probe failed", |f| f.probe_peer(&[Failed(Recovery::Soft)]), active()),
        (
            "probe sent before the start was wanted",
            |f| f.observe(&peer(), Stopped, WANTED - 1, FRESH),
            probe(),
        ),
        ("probe sent when the start was wanted", |f| f.observe(&peer(), Stopped, WANTED, FRESH), None),
        ("result older than proof_age", |f| f.observe(&peer(), Stopped, AGED, AGED), probe()),
        ("result exactly proof_age old", |f| f.observe(&peer(), Stopped, AGED, AGED + 1), None),
        ("was running, then one probe reports stopped", |f| f.probe_peer(&[RUNNING, Stopped]), probe()),
        (
            "was running, then two probes report stopped",
            |f| f.probe_peer(&[RUNNING, Stopped, Stopped]),
            Some(MissingProof::NeedsStop(peer())),
        ),
    ];
    check(|_| {}, cases);
}

#[test]
fn a_stop_counts_only_after_a_probe() {
    let stop = |f: &mut Fixture| {
        let (_, sent) = order_on_peer(Action::Stop);
        f.probe_peer(&[RUNNING]);
        f.resources.stop_succeeded(&sent);
        f.resources.forget_state_until_probe(&sent, "", Wall(0));
    };
    let cases: &[Case] = &[
        ("exit code alone", |_| {}, Some(MissingProof::NeedsProbe(peer(), OST))),
        ("confirmed", |f| f.probe_peer(&[ObservedState::Stopped]), None),
        ("refuted", |f| f.probe_peer(&[RUNNING]), Some(MissingProof::MayBeActive(peer(), OST))),
    ];
    check(stop, cases);
}

#[test]
fn a_disconnected_peer_needs_an_off_proof() {
    use OffEvidence::{FenceDevice, Operator, Watchdog};
    let unknown = || Some(MissingProof::Unreachable(peer()));
    let cases: &[Case] = &[
        ("silent", |f| f.disconnect(&peer()), unknown()),
        ("fresh device report", |f| f.power_off(&peer(), FenceDevice, FRESH), None),
        (
            "aged device report",
            |f| f.power_off(&peer(), FenceDevice, AGED),
            Some(MissingProof::OffProofOutdated(peer())),
        ),
        ("old confirmation", |f| f.power_off(&peer(), Operator, 1), None),
        ("old watchdog reset", |f| f.power_off(&peer(), Watchdog, 1), None),
        ("shut down with the resource stopped", |f| f.shut_down_peer(ObservedState::Stopped), None),
        ("shut down with the resource running", |f| f.shut_down_peer(RUNNING), unknown()),
    ];
    check(|_| {}, cases);
}

#[test]
fn an_off_proof_can_be_lost() {
    let unknown = || Some(MissingProof::Unreachable(peer()));
    let stale = || Some(MissingProof::OffProofOutdated(peer()));
    let cases: &[Case] = &[
        ("powered on", |f| f.hosts.revoke_off_proof(&peer(), at(FRESH).mono), unknown()),
        (
            "the peer's agent responds",
            |f| assert!(f.hosts.boot_reported(&peer(), &"boot".into()).is_some()),
            unknown(),
        ),
        ("devices replaced", |f| f.hosts.fence_devices_replaced(&peer()), stale()),
        (
            "manager paused",
            |f| {
                f.resources.manager_paused(at(DECIDED).mono, Duration::from_secs(2));
                f.observe(&target(), ObservedState::Stopped, DECIDED, DECIDED);
            },
            stale(),
        ),
    ];
    check(|f| f.power_off(&peer(), OffEvidence::FenceDevice, FRESH), cases);
}

#[test]
fn a_stopped_peer_is_not_always_enough() {
    let busy = || Some(MissingProof::OperationInProgress(peer(), OST));
    let second = || Some(MissingProof::NeedsProbe(peer(), SECOND));
    let cases: &[Case] = &[
        (
            "pending operation",
            |f| {
                let (id, sent) = order_on_peer(Action::Probe);
                f.resources.operation_sent(id, &sent, Wall(0));
            },
            busy(),
        ),
        (
            "unfinished operation",
            |f| f.resources.adopt_unfinished(OST, &peer(), order_on_peer(Action::Start).0, Mono::MAX),
            busy(),
        ),
        (
            "reconnected",
            |f| f.resources.forget_host(&peer(), Wall(0)),
            Some(MissingProof::NeedsProbe(peer(), OST)),
        ),
        (
            "the target is off",
            |f| f.power_off(&target(), OffEvidence::Operator, FRESH),
            Some(MissingProof::Unreachable(target())),
        ),
        (
            "the target is not a candidate",
            |f| f.resources.remove_candidate(OST, &target()),
            Some(MissingProof::Unreachable(target())),
        ),
        ("same device, old name", |f| f.add_former_on_peer(&spec("old", "/dev/sdb")), second()),
        ("same name, old device", |f| f.add_former_on_peer(&spec("ost", "/dev/sdc")), second()),
        ("unrelated resource", |f| f.add_former_on_peer(&spec("other", "/dev/sdc")), None),
    ];
    check(|f| f.probe_peer(&[ObservedState::Stopped]), cases);
}

#[test]
fn a_takeover_blocks_starts_until_all_hosts_are_sealed_or_it_times_out() {
    let take_over = |f: &mut Fixture| {
        f.probe_peer(&[ObservedState::Stopped]);
        f.leadership.begin_takeover(["a".into(), "b".into()].into());
    };
    let cases: &[Case] = &[
        ("no host registered", |_| {}, Some(MissingProof::NotRegistered("a".into()))),
        (
            "one host registered",
            |f| assert!(!f.leadership.remove_host_from_takeover(&"a".into())),
            Some(MissingProof::NotRegistered("b".into())),
        ),
        (
            "both hosts registered",
            |f| {
                f.leadership.remove_host_from_takeover(&"a".into());
                assert!(f.leadership.remove_host_from_takeover(&"b".into()));
            },
            None,
        ),
        (
            "timed out",
            |f| {
                f.leadership.time_out_takeover();
                assert!(f.leadership.is_taking_over(&"a".into()));
            },
            None,
        ),
    ];
    check(take_over, cases);
}

#[test]
fn with_etcd_a_new_leader_waits_for_all_hosts() {
    let succeed = |f: &mut Fixture| {
        f.probe_peer(&[ObservedState::Stopped]);
        f.use_etcd();
        f.leadership.begin_succession(["a".into()].into(), BTreeMap::new());
    };
    let cases: &[Case] = &[
        ("unheard", |_| {}, Some(MissingProof::NotRegistered("a".into()))),
        ("heard", |f| assert!(f.leadership.hear_from(&"a".into())), None),
        ("timed out", |f| f.leadership.time_out_succession(), None),
        ("without etcd", |f| f.config.settings.etcd = None, None),
    ];
    check(succeed, cases);
}
