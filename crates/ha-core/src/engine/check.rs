//! Invariants that must hold after every event. The checks are cheap enough for tests and simulators to run
//! each time.

use std::collections::BTreeMap;

use coordinatool_ha_api::ids::{HostId, Identity};
use coordinatool_ha_api::status::Phase;
use coordinatool_ha_model::protocol::Action;
use coordinatool_ha_model::state::Record;

use super::machine::Engine;
use super::parts::fencing::PowerKind;
use super::parts::hosts::LinkStage;
use super::parts::resources::DefinitionId;

impl Engine {
    /// Checks the engine's internal invariants. A violation is always a bug in the engine; no input should be
    /// able to cause one.
    ///
    /// # Panics
    ///
    /// Panics if an invariant is violated.
    pub fn check(&self) {
        self.check_starts();
        self.check_operations();
        self.check_hosts();
        self.check_power();
        self.check_alerts();
    }

    /// Checks that each resource has a pending start on at most one host, and that this host is a recorded
    /// candidate.
    fn check_starts(&self) {
        let mut starting: BTreeMap<(&Identity, Option<DefinitionId>), &HostId> = BTreeMap::new();
        for (id, definition) in self.resources.iter() {
            let name = &definition.spec.id;
            // If a storage name means different devices on different hosts (`has_scoped_storage`), two
            // definitions with the same identity may use different devices.
            let device = (&definition.identity, if definition.has_scoped_storage { Some(*id) } else { None });

            for (host, observed) in &definition.candidates {
                if !matches!(observed.pending, Some((_, Action::Start))) {
                    continue;
                }

                let other = starting.insert(device, host);
                assert!(
                    other.is_none_or(|other| other == host),
                    "{name} has pending starts on both {host} and {other:?}"
                );
                assert!(
                    self.is_stored_candidate(&definition.identity, host),
                    "{name} is starting on {host}, but the stored state does not list {host} as a host \
                     where it may be active"
                );
            }
        }
    }

    /// Checks that `operations` and `resources` agree on the pending operations, and that each is on a
    /// connected host.
    fn check_operations(&self) {
        for (id, sent) in self.operations.pending() {
            if let Some(observed) = self.resources.state_of_definition(sent.definition, &sent.host) {
                let recorded = observed.pending.map(|(id, _)| id);
                assert_eq!(recorded, Some(*id), "a pending operation is not recorded on its resource");
            }
            assert!(
                self.hosts.is_up(&sent.host),
                "an operation is pending on {}, which is not connected",
                sent.host
            );
        }

        for definition in self.resources.values() {
            for (host, observed) in &definition.candidates {
                let Some((id, _)) = observed.pending else { continue };
                assert!(
                    self.operations.pending().contains_key(&id),
                    "{} on {host} refers to an unknown pending operation",
                    definition.spec.id
                );
            }
        }
    }

    /// Checks that hosts and the connection index agree, and that no connected host has an off-proof.
    fn check_hosts(&self) {
        for (id, host) in self.hosts.iter() {
            if let Some((link, stage)) = host.link {
                assert_eq!(
                    self.hosts.links().get(&link),
                    Some(id),
                    "the table of connections does not map the connection of {id} to {id}"
                );
                if stage == LinkStage::Up {
                    assert!(host.agent.is_some(), "{id} is registered, but its agent never sent Welcome");
                    assert!(host.off_proof.is_none(), "{id} is proven to be off, but is connected");
                }
            }
        }
        assert!(
            self.hosts
                .links()
                .iter()
                .all(|(link, host)| { self.hosts.get(host).is_some_and(|host| host.link() == Some(*link)) }),
            "the table of connections maps a connection to a host that does not have that connection"
        );
    }

    /// Checks that every running power change has a stored intent, so that the next manager process would
    /// find the change.
    fn check_power(&self) {
        for (host, run) in self.fencing.runs() {
            let Some(id) = run.attempt().intent else {
                assert!(
                    matches!(run.kind(), PowerKind::Query | PowerKind::AwaitEarlierAttempt(_)),
                    "power run {:?} has no intent",
                    run.kind()
                );
                continue;
            };
            assert!(
                self.state.fence_attempts(host).iter().any(|attempt| attempt.id == id && attempt.is_open()),
                "the power state of {host} is being changed, but the state records no open attempt to \
                 change it"
            );
        }
    }

    /// Checks that every frozen or failed group has an alert.
    fn check_alerts(&self) {
        let mut down = self
            .groups
            .iter()
            .filter(|(_, group)| matches!(group.phase, Phase::Frozen | Phase::Failed))
            .peekable();
        if down.peek().is_none() {
            return;
        }

        let view = self.view();
        let alerts: Vec<_> =
            view.group_alerts(self.leadership.clock()).chain(view.multi_mount_alerts()).collect();
        for (id, group) in down {
            let alert = alerts.iter().find(|alert| alert.object == id.as_str());
            assert!(
                alert.is_some_and(|alert| !alert.text.is_empty()),
                "{id} is in phase {:?} but has no alert",
                group.phase
            );
        }
    }

    /// Applies `records` to `stored` and checks that the result equals the engine's state. `stored` must
    /// contain all earlier records.
    ///
    /// # Panics
    ///
    /// Panics if the two states differ.
    pub fn check_records(&self, stored: &mut coordinatool_ha_model::state::State, records: &[Record]) {
        records.iter().for_each(|record| stored.apply(record));
        assert_eq!(*stored, *self.state, "the engine's state differs from its records");
    }
}
