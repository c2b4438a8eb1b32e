//! The agent's state and its event dispatch.

use std::collections::{BTreeMap, VecDeque};

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::ids;
use coordinatool_ha_api::ids::{Epoch, LinkId, ManagerId, ManagerRun, OperationId, ResourceId};
use coordinatool_ha_model::protocol::ResourceSpec;

use super::event::{Effect, Effects, Event, Identity, IntentRecord};
use super::operations::{MainProcessExit, Operation};
use super::sessions::Session;
use super::shutdown::Shutdown;

/// Accepts or rejects operations from managers, and tracks unfinished operations.
#[derive(Debug)]
pub struct Agent {
    pub(super) identity: Identity,
    /// The stored registration with the highest epoch.
    pub(super) registration: Option<Registration>,
    /// The connection that registered its epoch most recently. The agent accepts operations only from this
    /// connection.
    pub(super) active_link: Option<LinkId>,
    pub(super) sessions: BTreeMap<LinkId, Session>,
    /// All unfinished operations.
    pub(super) operations: BTreeMap<OperationId, Operation>,
    /// Starts that succeeded, or may have succeeded, and may still have processes. Those processes are the
    /// running resource.
    pub(super) starts_with_processes: BTreeMap<ResourceId, Vec<OperationId>>,
    /// The latest start of each resource that was, or may have been, started in this boot and has not been
    /// stopped since.
    pub(super) starts_without_stop: BTreeMap<ids::Identity, (OperationId, ResourceSpec)>,
    /// Results of starts and stops that no manager has acknowledged yet, at most one per resource.
    pub(super) unacknowledged_results: BTreeMap<ResourceId, coordinatool_ha_model::protocol::Finished>,
    /// The follow-up action for each record that is being stored, oldest first.
    pub(super) pending_stores: VecDeque<AfterStore>,
    pub(super) stored_count: u64,
    pub(super) heartbeats: Heartbeats,
    /// Set while the host is shutting down.
    pub(super) shutdown: Option<Shutdown>,
    pub(super) recovered: bool,
    pub(super) effects: Effects,
}

/// A manager's epoch registration. Once it is stored, the agent rejects all older managers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Registration {
    pub(super) epoch: Epoch,
    pub(super) manager: ManagerId,
    pub(super) run: ManagerRun,
    pub(super) cluster: String,
    pub(super) batch: Option<u64>,
}

impl Registration {
    /// Returns true if this registration locks out a manager process: one with a lower epoch, or a different
    /// process with the same epoch.
    pub(super) fn excludes(&self, epoch: Epoch, run: ManagerRun) -> bool {
        epoch < self.epoch || (epoch == self.epoch && run != self.run)
    }
}

/// The action to take once a record is stored.
#[derive(Debug)]
pub(super) enum AfterStore {
    /// Complete the epoch registration that this connection requested.
    Registration(LinkId, Registration),
    /// Execute the operation whose intent was stored.
    Intent(OperationId),
    /// No action depends on the record.
    Other,
}

/// The heartbeats sent so far. A manager's request includes the number of a heartbeat, and the agent looks up
/// the age of that heartbeat here.
#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    pub(super) last: u64,
    /// The number and send time of recent heartbeats, newest last.
    pub(super) sent: VecDeque<(u64, Mono)>,
}

impl Heartbeats {
    /// How many heartbeats are kept. This covers more time than the maximum age of the heartbeat that a
    /// request may refer to.
    const MAX_HISTORY: usize = 1024;

    pub(super) fn send(&mut self, now: Mono) -> u64 {
        self.last += 1;
        self.sent.push_back((self.last, now));
        if self.sent.len() > Self::MAX_HISTORY {
            self.sent.pop_front();
        }
        self.last
    }

    pub(super) fn sent_at(&self, number: u64) -> Option<Mono> {
        let index = self.sent.binary_search_by_key(&number, |(sent, _)| *sent).ok()?;
        self.sent.get(index).map(|(_, at)| *at)
    }
}

impl Agent {
    /// Creates the state of a new agent process. The first event must be [`Event::Recovered`].
    pub fn new(identity: Identity) -> Self {
        Self {
            identity,
            registration: None,
            active_link: None,
            sessions: BTreeMap::new(),
            operations: BTreeMap::new(),
            starts_with_processes: BTreeMap::new(),
            starts_without_stop: BTreeMap::new(),
            unacknowledged_results: BTreeMap::new(),
            pending_stores: VecDeque::new(),
            stored_count: 0,
            heartbeats: Heartbeats::default(),
            shutdown: None,
            recovered: false,
            effects: Effects::new(),
        }
    }

    /// Processes one event and appends the resulting actions to `effects`. Panics unless the first event is
    /// `Event::Recovered`.
    pub fn handle(&mut self, now: Now, event: Event, effects: &mut Effects) {
        assert!(
            self.recovered || matches!(event, Event::Recovered { .. }),
            "the agent's first event must be Event::Recovered"
        );

        match event {
            Event::Recovered { records, alive } => self.recover(records, alive),
            Event::Connected { link } => self.connected(link),
            Event::Received { link, message } => self.received(now, link, message),
            Event::Disconnected { link } => self.disconnected(link),
            Event::Exited {
                order: operation_id,
                outcome,
                reason,
                took_ms,
                left_behind,
                advised_interval_ms,
                unique,
            } => {
                let exit =
                    MainProcessExit { outcome, reason, took_ms, left_behind, advised_interval_ms, unique };
                self.main_process_exited(operation_id, exit);
            }
            // The last process of an operation has exited.
            Event::Emptied { order: operation_id } => self.last_process_exited(operation_id),
            Event::Stored { count, error } => self.records_stored(now, count, error.as_deref()),
            // The host is shutting down.
            Event::Leave => self.begin_shutdown(),
            // The deadlines are checked below, after every event.
            Event::Tick => {}
        }

        self.exit_if_due(now);
        self.send_due_heartbeats(now);
        effects.append(&mut self.effects);
    }

    /// Returns the time by which the caller must deliver the next [`Event::Tick`].
    pub fn next_deadline(&self) -> Mono {
        let heartbeats = self.sessions.values().filter_map(Session::next_heartbeat);
        heartbeats.chain(self.exit_deadline()).min().unwrap_or(Mono::MAX)
    }

    /// Returns the highest epoch that a manager has registered, or 0 before the first registration.
    pub fn registered_epoch(&self) -> Epoch {
        self.registration.as_ref().map(|registration| registration.epoch).unwrap_or_default()
    }

    pub(super) fn store(&mut self, record: IntentRecord, then: AfterStore) {
        self.pending_stores.push_back(then);
        self.effects.push(Effect::Store(record));
    }

    fn records_stored(&mut self, now: Now, count: u64, error: Option<&str>) {
        while self.stored_count < count {
            let Some(follow_up) = self.pending_stores.pop_front() else { return };
            self.stored_count += 1;

            // One `Stored` event can report several records. Its error applies only to the last one.
            let error = if self.stored_count == count { error } else { None };
            match follow_up {
                AfterStore::Registration(link, registration) => {
                    self.registration_stored(now, link, registration, error)
                }
                AfterStore::Intent(operation_id) => self.intent_stored(now, operation_id, error),
                AfterStore::Other => {}
            }
        }
    }
}
