//! The engine's state and its event dispatch.

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::events::{DetailedEvent, Event as HistoryEvent, EventDetail, EventKind};
use coordinatool_ha_api::ids::{Epoch, HostId};
use coordinatool_ha_model::command::Denial;
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::file_system::zfs::attribute::Zpools;
use coordinatool_ha_model::state::{EventDetails, Record, State};

use super::event::{Effect, Effects, Event, Start};
use super::input::{AgentQuery, EngineInput};
use super::parts::answers::Answers;
use super::parts::commands::Commands;
use super::parts::eligibility::Eligibility;
use super::parts::fencing::Fencing;
use super::parts::groups::Groups;
use super::parts::hosts::{Hosts, OffEvidence};
use super::parts::hsm::HsmState;
use super::parts::jobs::Jobs;
use super::parts::leadership::Leadership;
use super::parts::operations::Operations;
use super::parts::protections::Protections;
use super::parts::resources::Resources;
use super::parts::service_nodes::Nids;
use super::parts::stored::Stored;
use super::timers::{Timer, Timers};
use super::view::View;

/// Reconciling a group can mark other groups, for example by fencing a shared host. It rarely marks itself
/// again, so a few rounds for each event suffice.
const MAX_RECONCILE_ROUNDS: usize = 8;

/// Decides which resources to start, stop and move, and which hosts to fence.
#[derive(Debug)]
pub struct Engine {
    pub(super) config: Config,
    /// The pools of `config`.
    pub(super) zpools: Zpools,
    pub(super) state: Stored,
    pub(super) leadership: Leadership,
    pub(super) hosts: Hosts,
    pub(super) resources: Resources,
    pub(super) operations: Operations,
    pub(super) fencing: Fencing,
    pub(super) groups: Groups,
    pub(super) eligibility: Eligibility,
    pub(super) nids: Nids,
    pub(super) protections: Protections,
    pub(super) commands: Commands,
    pub(super) jobs: Jobs,
    pub(super) hsm: HsmState,
    pub(super) answers: Answers,
    pub(super) timers: Timers,
    pub(super) event_details: EventDetails,
    /// Only for the released [`Self::last_denial`].
    pub(crate) last_denial: Option<Denial>,
    /// The effects of the current event.
    effects: Vec<Effect>,
}

impl Engine {
    /// Creates an engine and begins a new epoch. `effects` receives the first records and connection
    /// attempts.
    pub fn new(now: Now, start: Start, effects: &mut Effects) -> Self {
        Self::after_change(now, start, None, effects)
    }

    /// Like [`Self::new`], if the previous process is known to have had another configuration.
    pub fn after_change(now: Now, start: Start, old_config: Option<&Config>, effects: &mut Effects) -> Self {
        let new_manager = start.new_manager;
        let epoch = Epoch(start.state.epoch.0.saturating_add(1));
        let mut engine = Self::idle(now, start, Resources::default());

        // A manager that runs without etcd, from a copy of the state in etcd, continues under a new id.
        engine.detach_if_copy_of_etcd(new_manager);
        engine.begin_epoch(epoch);
        engine.resume_clock(now);
        let mode = if engine.leadership.manages() { "manage mode" } else { "observe mode" };
        let comment = format!("epoch {epoch}, {mode}");
        engine.record_cluster_event(now, EventKind::ManagerStarted, comment);

        engine.groups.configure(&engine.config, now);
        engine.migrate_stored_candidates();
        engine.apply_configuration(now, old_config);
        engine.mark_dropped_targets(|_| true);
        engine.resume_previous_process(now);
        engine.finish_event(now);
        engine.drain_effects(effects);
        engine
    }

    /// Continues the work that the previous manager process has stored.
    fn resume_previous_process(&mut self, now: Now) {
        self.load_absent_hosts();
        self.begin_succession(now);
        self.recover_fencing(now);

        self.end_interrupted_commands();
        self.resume_jobs(now);
        self.commands.resume_moves(&self.state);
        self.schedule_maintenance(now);
    }

    /// Creates an engine that has not yet applied its configuration or state, and has produced no effects.
    pub(super) fn idle(now: Now, start: Start, resources: Resources) -> Self {
        Self {
            leadership: Leadership::new(now, &start),
            zpools: Zpools::of(&start.config),
            config: start.config,
            state: Stored::new(start.state),
            hosts: Hosts::default(),
            resources,
            operations: Operations::default(),
            fencing: Fencing::default(),
            groups: Groups::default(),
            eligibility: Eligibility::default(),
            nids: Nids::default(),
            protections: Protections::default(),
            commands: Commands::default(),
            jobs: Jobs::default(),
            hsm: HsmState::default(),
            answers: Answers::default(),
            timers: Timers::default(),
            event_details: EventDetails::default(),
            last_denial: None,
            effects: Vec::new(),
        }
    }

    pub(super) fn view(&self) -> View<'_> {
        View {
            config: &self.config,
            state: &self.state,
            leadership: &self.leadership,
            hosts: &self.hosts,
            resources: &self.resources,
            fencing: &self.fencing,
            groups: &self.groups,
            eligibility: &self.eligibility,
            nids: &self.nids,
            protections: &self.protections,
            commands: &self.commands,
            jobs: &self.jobs,
            hsm: &self.hsm,
        }
    }

    /// Handles one input. Before and after that, does the work that every input needs, such as detecting that the
    /// process was stalled.
    pub(super) fn process(&mut self, now: Now, input: EngineInput, effects: &mut Effects) -> Option<Denial> {
        self.notice_clock_step(now);
        let was_paused = self.notice_pause(now);

        let is_tick = matches!(input, EngineInput::Event(Event::Tick));
        let denial = self.dispatch(now, input);

        // Run timers only on a tick or after a pause, so that a backlog of messages is not mistaken for
        // missed heartbeats.
        if is_tick || was_paused {
            while let Some(timer) = self.timers.pop_due(now.mono) {
                self.timer_fired(now, timer);
            }
        }

        self.finish_event(now);
        self.drain_effects(effects);
        denial
    }

    fn dispatch(&mut self, now: Now, input: EngineInput) -> Option<Denial> {
        let event = match input {
            EngineInput::Event(event) => event,
            EngineInput::Query { token, host, query } => {
                self.forward_query(token, &host, &query);
                return None;
            }
        };

        match event {
            Event::Connected { link } => self.connected(now, link),
            Event::ConnectFailed { link, error } => self.connect_failed(now, link, &error),
            Event::Disconnected { link, error } => self.disconnected(now, link, &error),
            Event::Received { link, message } => self.received(now, link, message),
            Event::Fenced { call, answer } => self.device_answered(now, call, answer),
            Event::Request(request) => return self.requested(now, request),
            Event::Query { token, host, query } => {
                self.forward_query(token, &host, &AgentQuery::General(query))
            }
            Event::HsmAnswered { file_system, request, answer } => {
                self.hsm_answered(now, &file_system, request, answer);
            }
            Event::Tick => {}
        }
        None
    }

    /// Returns the time by which the caller must deliver the next [`Event::Tick`].
    pub fn next_deadline(&self) -> Mono {
        self.timers.next()
    }

    /// Returns the durable state, including all records that the engine has produced so far.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Returns the details of the events in [`Self::state`]. The caller stores them with those events.
    pub fn event_details(&self) -> &EventDetails {
        &self.event_details
    }

    /// Adds the event details that earlier manager processes have stored. No decision depends on them.
    pub fn restore_event_details(&mut self, stored: EventDetails) {
        self.event_details.extend(stored);
    }

    /// Returns an event of [`Self::state`] together with its structured details, if it has any.
    pub fn detailed_event(&self, event: &HistoryEvent) -> DetailedEvent {
        DetailedEvent { stored: event.clone(), detail: self.event_details.of(event).cloned() }
    }

    /// Returns the active configuration.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Returns whether the manager acts if the configuration lacks the key `manage`.
    pub fn manages_by_default(&self) -> bool {
        self.leadership.manages_by_default()
    }

    /// Returns how long a host has been connected, or `None` if it is not.
    pub fn connected_for(&self, host: &HostId, now: Mono) -> Option<std::time::Duration> {
        let since = self.hosts.get(host).filter(|host| host.is_up())?.connected_since?;
        Some(now.since(since))
    }

    /// Returns whether a host counts as off only because its watchdog must have reset it by now.
    pub fn relies_on_watchdog(&self, host: &HostId) -> bool {
        let proof = self.hosts.get(host).and_then(|host| host.off_proof.as_ref());
        proof.is_some_and(|proof| proof.evidence == OffEvidence::Watchdog)
    }

    fn timer_fired(&mut self, now: Now, timer: Timer) {
        match timer {
            Timer::Connect(host) => self.begin_connect(now, &host),
            Timer::Host(host) => self.host_timer_fired(now, &host),
            Timer::Monitor(definition, host) => self.monitor_due(now, definition, &host),
            Timer::Group(group) => self.groups.mark_for_reconcile(group),
            Timer::Power(host) => self.continue_power_run(now, &host),
            Timer::Devices(host) => self.check_devices(now, &host),
            Timer::Takeover => self.time_out_takeover(),
            Timer::Succession => self.end_succession(),
            Timer::Jobs => self.follow_jobs(now),
            Timer::ServiceNodes => self.poll_service_nodes(now),
            Timer::Protection(host) => self.check_protection(now, &host),
            Timer::Hsm => self.hsm_timer_fired(now),
            Timer::Clock => self.record_clock_if_needed(now),
            Timer::Maintenance => self.end_maintenance(now),
        }
    }

    /// A host has one timer for all its deadlines, so this checks each of them.
    fn host_timer_fired(&mut self, now: Now, host: &HostId) {
        self.check_fencing_deadlines(now, host);
        self.groups.mark_unsteady_groups_of_host(host);
    }

    /// Reconciles all marked groups until none remain, then runs the checks that follow every event.
    fn finish_event(&mut self, now: Now) {
        for _ in 0..MAX_RECONCILE_ROUNDS {
            let marked = self.groups.take_marked();
            if marked.is_empty() {
                break;
            }
            for group in marked {
                self.reconcile(now, &group);
            }
        }

        self.stop_removed_processes(now);
        self.allow_agent_exits(now);
        self.power_on_fenced_hosts(now);
        self.follow_hsm(now);
        self.follow_goals(now);
        self.follow_interrupted_moves(now);
    }

    fn drain_effects(&mut self, effects: &mut Effects) {
        let out = Effects { records: self.state.take_records(), effects: std::mem::take(&mut self.effects) };
        if *effects == Effects::default() {
            *effects = out;
        } else {
            effects.records.extend(out.records);
            effects.effects.extend(out.effects);
        }
    }

    pub(super) fn effect(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    /// Adds an event to the history, attributed to the manager. The manager has caused or observed the event.
    pub(super) fn record_event(
        &mut self,
        now: Now,
        kind: EventKind,
        object: &str,
        host: Option<&HostId>,
        comment: Option<String>,
    ) {
        self.record_event_by(now, kind, object, host, HistoryEvent::BY_MANAGER, comment);
    }

    /// Adds an event about the manager or the whole cluster to the history.
    pub(super) fn record_cluster_event(&mut self, now: Now, kind: EventKind, comment: String) {
        self.record_event(now, kind, "cluster", None, Some(comment));
    }

    /// Adds an event about a host to the history.
    pub(super) fn record_host_event(
        &mut self,
        now: Now,
        kind: EventKind,
        host: &HostId,
        comment: impl ToString,
    ) {
        self.record_event(now, kind, host.as_str(), None, Some(comment.to_string()));
    }

    /// Adds structured details to the event that was recorded last.
    pub(super) fn detail_last_event(&mut self, detail: EventDetail) {
        if let Some(event) = self.state.events.back() {
            self.event_details.insert(event, detail);
        }
    }

    /// Adds an event to the history, attributed to `by`.
    pub(super) fn record_event_by(
        &mut self,
        now: Now,
        kind: EventKind,
        object: &str,
        host: Option<&HostId>,
        by: &str,
        comment: Option<String>,
    ) {
        self.state.record(Record::Event(HistoryEvent {
            at: now.wall.0,
            event: kind.as_str().to_owned(),
            object: object.to_owned(),
            host: host.cloned(),
            by: by.to_owned(),
            comment,
        }));
    }

    /// Marks the groups of all disconnected hosts, because the state of one such host can affect the fencing
    /// decision for the others.
    pub(super) fn mark_groups_of_disconnected_hosts(&mut self) {
        for (id, _) in self.hosts.iter().filter(|(_, host)| !host.is_up()) {
            self.groups.mark_groups_of_host(id);
        }
    }
}
