//! Holds the engine's effects until all preceding records are durable.
//!
//! If storing takes too long, the held fence calls and operations are dropped, because they are based on
//! outdated information. Operator commands are refused until the disk responds.

use std::time::Duration;

use coordinatool_base::commit::Gate;
use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::status::{Alert, AlertKind};
use coordinatool_ha_model::protocol::ToAgent;
use coordinatool_ha_model::state::Record;

use super::event::{Effect, Effects, Event, LATE};

/// Holds the engine's effects back while the journal is written.
#[derive(Debug, Default)]
pub struct CommitGate {
    /// The held effects of each engine step, with the time at which they were produced.
    gate: Gate<(Mono, Vec<Effect>)>,
    /// The last commit that must be durable before this manager registers its epoch with agents. Until then,
    /// `connections` holds the effects that open or close connections.
    before_registration: u64,
    connections: Vec<Effect>,
    /// Since when the gate has been waiting for the disk.
    waiting_since: Option<Now>,
    /// The storage error, and the wall-clock time at which it first occurred.
    failing: Option<(String, i64)>,
}

/// The decision on an effect that was held.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Released {
    /// The caller executes the effect.
    InTime(Effect),
    /// The caller drops the effect and passes the event to the engine instead. For [`Event::Disconnected`],
    /// the caller first closes the connection, and skips the event if the connection was already closed.
    TooLate(Effect, Event),
}

/// Whether an effect must wait for the disk. Connection handling, heartbeat acknowledgements and read-only
/// operations bypass a slow disk. If they waited, agents would assume that they have lost the manager, and
/// the engine would assume that hosts, operations or fence devices hang.
enum EffectClass {
    /// Opens or closes a connection, or is part of its handshake. Such an effect waits only for the records
    /// for which [`must_precede_registration`] returns true.
    Connection,
    /// Never waits.
    Harmless,
    /// Waits for all earlier records.
    NeedsRecords,
}

impl EffectClass {
    fn of(effect: &Effect) -> Self {
        match effect {
            Effect::Connect { .. } | Effect::Close { .. } => Self::Connection,
            Effect::Send { message, .. } => match message {
                ToAgent::Hello(_) => Self::Connection,
                ToAgent::Seal(seal) if !seal.takeover => Self::Connection,
                ToAgent::Acknowledge { .. } => Self::Harmless,
                ToAgent::Order(_) if !effect.changes_a_host() => Self::Harmless,
                _ => Self::NeedsRecords,
            },
            Effect::CallDevice { .. } if !effect.changes_a_host() => Self::Harmless,
            _ => Self::NeedsRecords,
        }
    }
}

/// Returns true for a record that must be durable before this manager registers its epoch with an agent.
fn must_precede_registration(record: &Record) -> bool {
    // `Record::Reign` is the record that stores the epoch.
    matches!(record, Record::Reign { .. } | Record::WentBack { .. } | Record::Watchdog { armed: None, .. })
}

impl CommitGate {
    /// Begins a commit whose records are now being written to the journal, and returns its number.
    pub fn begin(&mut self, now: Now) -> u64 {
        self.waiting_since.get_or_insert(now);
        self.gate.begin()
    }

    /// Begins a commit for an engine step, if the step needs one. With etcd, a step that changes a host needs
    /// a commit even without records, because storing it confirms that this manager still leads.
    pub fn begin_step(&mut self, now: Now, step: &Effects, with_etcd: bool) -> Option<u64> {
        let confirms = with_etcd && step.effects.iter().any(Effect::changes_a_host);
        if !confirms && step.records.is_empty() {
            return None;
        }

        let commit = self.begin(now);
        if step.records.iter().any(must_precede_registration) {
            self.before_registration = commit;
        }
        Some(commit)
    }

    /// Returns true while connections to agents and epoch registrations are held back. The caller must not
    /// deliver [`Event::Tick`] during this time. The engine then treats the time without ticks as a pause,
    /// and does not count missed heartbeats for that time.
    pub fn holds_connections(&self) -> bool {
        self.gate.durable() < self.before_registration
    }

    /// Accepts the effects of a step after its commit has begun. Returns the effects that can be executed
    /// immediately.
    pub fn submit(&mut self, now: Now, effects: Vec<Effect>) -> Vec<Effect> {
        if self.gate.all_stored() {
            return effects;
        }

        let mut immediate = Vec::new();
        let mut later = Vec::new();
        for effect in effects {
            match EffectClass::of(&effect) {
                EffectClass::Connection if self.holds_connections() => self.connections.push(effect),
                EffectClass::Connection | EffectClass::Harmless => immediate.push(effect),
                EffectClass::NeedsRecords => later.push(effect),
            }
        }

        if !later.is_empty() {
            self.gate.hold(self.gate.last(), (now.mono, later));
        }
        immediate
    }

    /// Marks all commits up to and including `upto` as durable.
    pub fn stored(&mut self, now: Now, upto: u64) {
        if self.failing.take().is_some() {
            tracing::warn!("the manager state can be stored again");
        }
        self.gate.stored(upto);
        self.waiting_since = self.unstored().map(|_| now);
    }

    /// Returns the effects of the next step whose records are durable.
    pub fn release(&mut self, now: Now) -> Option<Vec<Released>> {
        if !self.holds_connections() && !self.connections.is_empty() {
            return Some(self.connections.drain(..).map(Released::InTime).collect());
        }
        let (decided, effects) = self.gate.release(|_| true)?;
        Some(effects.into_iter().map(|effect| release_after(now.mono.since(decided), effect)).collect())
    }

    /// Records that a journal write has failed and is being retried.
    pub fn failed(&mut self, now: Now, why: String) {
        if self.failing.is_none() {
            tracing::error!(
                "cannot store the manager state: {why}; starts, stops and fencing are suspended until \
                 storing succeeds"
            );
            self.failing = Some((why, now.wall.0));
        }
    }

    /// Returns the latest commit, unless it is already durable.
    pub fn unstored(&self) -> Option<u64> {
        if self.gate.all_stored() { None } else { Some(self.gate.last()) }
    }

    /// Returns the number of held steps and connection effects.
    pub fn held(&self) -> usize {
        self.gate.held() + self.connections.len()
    }

    /// Returns an alert while storing fails or hangs. Operator commands are refused with its text.
    pub fn alert(&self, now: Now) -> Option<Alert> {
        let (why, since) = self.failing.clone().or_else(|| self.hanging_write(now))?;
        let text = format!("cannot store the manager state: {why}; starts, stops and fencing are suspended");
        Some(Alert::new(AlertKind::StateNotStored, "cluster", text, since))
    }

    /// Describes a write that has taken longer than [`LATE`], and returns the wall-clock time of its start.
    fn hanging_write(&self, now: Now) -> Option<(String, i64)> {
        let began = self.waiting_since?;
        let waited = now.mono.since(began.mono);
        if waited <= LATE {
            return None;
        }
        Some((format!("the write has been pending for {} s", waited.as_secs()), began.wall.0))
    }
}

fn release_after(waited: Duration, mut effect: Effect) -> Released {
    if let Some(instead) = effect.too_late(waited) {
        return Released::TooLate(effect, instead);
    }
    if let Effect::CallDevice { timeout, .. } = &mut effect {
        // The deadline of this call to a fence device is already stored and cannot change. So shorten the
        // timeout by the time for which the call was held back.
        *timeout = timeout.saturating_sub(waited);
    }
    Released::InTime(effect)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use coordinatool_ha_api::ids::{CallId, Epoch, LinkId, ManagerRun, OperationId};
    use coordinatool_ha_model::config::FenceDevice;
    use coordinatool_ha_model::fencing::DeviceAction;
    use coordinatool_ha_model::protocol;
    use coordinatool_ha_model::protocol::{Action, ResourceSpec};

    use super::*;

    fn call(call: u64, timeout: u64) -> Effect {
        let device = FenceDevice {
            name: "none".to_owned(),
            agent: "fence_none".to_owned(),
            parameters: BTreeMap::new(),
            timeout: Duration::from_secs(timeout),
            delay: Duration::ZERO,
            attempts: 1,
        };
        let device = Arc::new(device);
        let timeout = Duration::from_secs(timeout);
        Effect::CallDevice {
            call: CallId(call),
            host: "h".into(),
            device,
            action: DeviceAction::Off,
            timeout,
        }
    }

    fn operation(link: u64) -> Effect {
        let resource = ResourceSpec { id: "r".into(), kind: "a/b".into(), parameters: BTreeMap::new() };
        let request = protocol::AgentOperation {
            id: OperationId { epoch: Epoch(1), run: ManagerRun(1), number: 1 },
            boot: "b".into(),
            agent: coordinatool_ha_api::ids::AgentRun(1),
            heartbeat: 1,
            operation: protocol::Operation { resource, action: Action::Stop, timeout_ms: None },
        };
        Effect::Send { link: LinkId(link), message: ToAgent::Order(request) }
    }

    #[test]
    fn a_slow_disk_does_not_make_the_check_of_a_fence_device_fail() {
        let mut check = call(1, 60);
        if let Effect::CallDevice { action, .. } = &mut check {
            *action = DeviceAction::Status;
        }
        let (mut gate, now) = (CommitGate::default(), Now { mono: Mono(0), wall: Default::default() });
        gate.begin(now);
        assert_eq!(gate.submit(now, vec![call(2, 60), check.clone()]), [check]);
    }

    #[test]
    fn a_slow_disk_drops_held_fence_calls_and_operations() {
        let at = |second: u64| Now { mono: Mono(second * 1_000_000_000), wall: Default::default() };
        let beat = || Effect::Send { link: LinkId(1), message: ToAgent::Acknowledge { number: 1 } };
        let mut gate = CommitGate::default();
        let commit = gate.begin(at(0));
        assert_eq!(gate.submit(at(0), vec![call(1, 60), operation(1), beat()]), [beat()]);
        assert_eq!(gate.submit(at(1), vec![call(2, 60), operation(2), call(3, 8)]), []);
        assert_eq!((gate.release(at(5)), gate.alert(at(5))), (None, None));
        assert!(gate.alert(at(6)).is_some());
        gate.stored(at(6), commit);
        assert_eq!(gate.alert(at(6)), None);
        let late = gate.release(at(6)).unwrap();
        assert!(matches!(late[..], [Released::TooLate(..), Released::TooLate(..)]), "{late:?}");
        let next = gate.release(at(6)).unwrap();
        assert!(
            matches!(next[0], Released::InTime(Effect::CallDevice { timeout, .. }) if timeout.as_secs() == 55)
        );
        assert_eq!(next[1], Released::InTime(operation(2)));
        assert!(
            matches!(next[2], Released::TooLate(..)),
            "a call must be dropped after more than half of its timeout has elapsed"
        );
    }
}
