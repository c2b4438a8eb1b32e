//! Simulated agent processes: the I/O, timers and signals around the agent's state machine.

use std::collections::BTreeSet;

use coordinatool_base::time::Mono;
use coordinatool_ha_api::ids::{Epoch, LinkId, ManagerId, ManagerRun};
use coordinatool_ha_api::status::Isolation;
use coordinatool_ha_core::agent::{Agent, Effect, Event, Identity, IntentRecord};
use coordinatool_ha_model::protocol::{FromAgent, ToAgent, frame};
use coordinatool_sim_common::violation::GeneralCheck;

use super::Check;
use super::clock::{MILLI, SECOND};
use super::links::{AGENT, MANAGER};
use super::machines::Kernel;
use super::world::{HostTask, Task, World};

/// An input to an agent process.
#[derive(Debug, Clone)]
pub(super) enum AgentInput {
    Event(Event),
    /// A record was written. `length` is the length of the file after that write.
    Stored {
        count: u64,
        length: usize,
        error: Option<String>,
    },
    /// A message decoded from a connection.
    Message {
        link: u64,
        message: ToAgent,
    },
}

/// A running agent.
#[derive(Debug)]
pub(super) struct AgentProcess {
    pub(super) incarnation: u64,
    machine: Agent,
    /// Stopped by a signal.
    stopped: bool,
    inbox: Vec<AgentInput>,
    /// Number of records submitted to the disk.
    stores: u64,
    /// The time at which the last submitted write completes.
    stored_at: u64,
    wake: Option<u64>,
    links: BTreeSet<u64>,
    /// The agent may feed the watchdog until this time.
    lease: Mono,
    /// Epoch registrations that are being written, each with its record number.
    seals: Vec<(u64, Epoch, ManagerRun, ManagerId)>,
}

impl World {
    pub(super) fn start_agent(&mut self, host: usize) {
        if self.hosts[host].agent.is_some() || self.hosts[host].kernel != Kernel::Up {
            return;
        }
        let run = self.agent_run();
        let machine = &mut self.hosts[host];
        machine.agents += 1;
        let identity = Identity {
            host: machine.id.clone(),
            boot: format!("boot-{host}-{}", machine.boot).into(),
            run,
            program: "sim".to_owned(),
            system_uuid: machine.reports_uuid.then(|| machine.uuid.clone()),
            isolation: Isolation::Cgroup,
            watchdog_ms: machine.watchdog.map(|time| time / MILLI),
        };
        let found = machine.file.read::<IntentRecord>();
        if !found.damaged.is_empty() {
            self.fail(
                GeneralCheck::NoUnexpectedError,
                "simulator bug: the disk damaged synced records".to_owned(),
            );
        }
        let alive = self.hosts[host].cgroups.keys().copied().collect();
        let incarnation = self.hosts[host].agents;
        self.hosts[host].agent = Some(AgentProcess {
            incarnation,
            machine: Agent::new(identity),
            stopped: false,
            inbox: Vec::new(),
            stores: 0,
            stored_at: 0,
            wake: None,
            links: BTreeSet::new(),
            lease: Mono(0),
            seals: Vec::new(),
        });
        for record in &found.records {
            if let IntentRecord::Sealed { epoch, run, manager, .. } = record {
                self.check_registered_epoch(host, *epoch, *run, *manager);
            }
        }
        self.log_trace(format_args!("h{host}: agent starts, incarnation {incarnation}"));
        self.agent_event(host, Event::Recovered { records: found.records, alive });
    }

    /// Kills the agent process. Everything else on the host keeps running.
    pub(super) fn kill_agent(&mut self, host: usize) {
        let Some(agent) = self.hosts[host].agent.take() else { return };
        self.log_trace(format_args!("h{host}: agent is killed"));
        self.count_agent_death(host);
        if self.hosts[host].cgroups.values().any(|cgroup| cgroup.main) {
            self.report.agent_with_script += 1;
        }
        for key in agent.links {
            self.close_link(key, AGENT);
        }
        // Unsynced records may be lost.
        if self.hosts[host].file.crash(&mut self.rng.disks) {
            self.report.agent_unsynced += 1;
        }
    }

    /// Handles the agent's exit during a host shutdown. Active resources stay active until the host goes
    /// down.
    fn agent_leaves(&mut self, host: usize) {
        let boot = self.hosts[host].boot;
        self.kill_agent(host);
        self.hosts[host].last_fault_at = self.now;
        let time = self.rng.hosts.between(1, 20) * SECOND;
        self.after(time, Task::GoDown { host, boot });
    }

    /// Pauses the agent for `time` nanoseconds, like SIGSTOP.
    pub(super) fn stop_agent(&mut self, host: usize, time: u64) {
        let Some(agent) = self.hosts[host].agent.as_mut().filter(|agent| !agent.stopped) else { return };
        agent.stopped = true;
        let incarnation = agent.incarnation;
        self.log_trace(format_args!("h{host}: agent is paused"));
        self.on_host(host, time, HostTask::ContinueAgent { incarnation });
    }

    /// Resumes a paused agent, like SIGCONT.
    pub(super) fn continue_agent(&mut self, host: usize, incarnation: u64) {
        let tick_first = self.rng.hosts.one_in(2);
        let Some(agent) = self.hosts[host].agent.as_mut().filter(|agent| agent.incarnation == incarnation)
        else {
            return;
        };
        agent.stopped = false;
        let inbox = std::mem::take(&mut agent.inbox);
        self.log_trace(format_args!("h{host}: agent resumes with {} pending inputs", inbox.len()));
        if tick_first {
            self.agent_event(host, Event::Tick);
        }
        for input in inbox {
            self.agent_input(host, incarnation, input);
        }
        if self.hosts[host].agent.as_ref().is_some_and(|agent| agent.incarnation == incarnation) {
            self.agent_event(host, Event::Tick);
        }
    }

    /// Notifies the agent of a connection that the host's kernel has accepted.
    pub(super) fn agent_connected(&mut self, host: usize, key: u64) {
        let Some(agent) = &mut self.hosts[host].agent else { return };
        agent.links.insert(key);
        let incarnation = agent.incarnation;
        self.agent_input(host, incarnation, AgentInput::Event(Event::Connected { link: LinkId(key) }));
    }

    pub(super) fn agent_lost_link(&mut self, host: usize, boot: u64, incarnation: u64, link: LinkId) {
        if self.hosts[host].boot == boot {
            let input = AgentInput::Event(Event::Disconnected { link });
            self.on_host(host, 0, HostTask::Agent { incarnation, input });
        }
    }

    pub(super) fn agent_input(&mut self, host: usize, incarnation: u64, input: AgentInput) {
        let Some(agent) = self.hosts[host].agent.as_mut().filter(|agent| agent.incarnation == incarnation)
        else {
            return;
        };
        if agent.stopped {
            agent.inbox.push(input);
            return;
        }
        match input {
            AgentInput::Event(event) => {
                if let Event::Disconnected { link } = &event {
                    agent.links.remove(&link.0);
                }
                self.agent_event(host, event);
            }
            AgentInput::Stored { count, length, error } => {
                let seal =
                    agent.seals.iter().position(|(at, ..)| *at == count).map(|at| agent.seals.remove(at));
                self.hosts[host].file.synced(length);
                if let Some((_, epoch, run, manager)) = seal.filter(|_| error.is_none()) {
                    self.check_registered_epoch(host, epoch, run, manager);
                }
                self.agent_event(host, Event::Stored { count, error });
            }
            AgentInput::Message { link, message } => {
                if agent.links.contains(&link) {
                    if self.trace && !matches!(message, ToAgent::Acknowledge { .. }) {
                        self.log_trace(format_args!("h{host} <- {message:?}"));
                    }
                    let message = self.as_agent_reads(host, message);
                    self.agent_event(host, Event::Received { link: LinkId(link), message });
                }
            }
        }
    }

    pub(super) fn wake_agent(&mut self, host: usize, incarnation: u64) {
        let now = self.now;
        let Some(agent) = self.hosts[host].agent.as_mut().filter(|agent| agent.incarnation == incarnation)
        else {
            return;
        };
        if agent.wake.is_some_and(|at| at <= now) {
            agent.wake = None;
        }
        if !agent.stopped {
            self.agent_event(host, Event::Tick);
        }
    }

    /// Passes an event to the agent's state machine, executes the effects and sets its timer.
    fn agent_event(&mut self, host: usize, event: Event) {
        let now = self.hosts[host].clock.now(self.now);
        let Some(agent) = &mut self.hosts[host].agent else { return };
        let mut effects = Vec::new();
        agent.machine.handle(now, event, &mut effects);
        self.feed_watchdog(host);
        for effect in effects {
            self.agent_effect(host, effect);
        }
        let at = self.now;
        let machine = &mut self.hosts[host];
        let Some(agent) = &mut machine.agent else { return };
        let Some(due) = machine.clock.reaches(agent.machine.next_deadline()) else { return };

        Check::AgentHandlesItsDeadline.reached();
        if due <= at && agent.machine.next_deadline() <= now.mono {
            return self.fail(
                Check::AgentHandlesItsDeadline,
                format!("h{host}: the agent's deadline is still due after it was handled"),
            );
        }

        if agent.wake.is_none_or(|wake| due < wake) {
            agent.wake = Some(due.max(at));
            let incarnation = agent.incarnation;
            self.on_host(host, due.saturating_sub(at), HostTask::WakeAgent { incarnation });
        }
    }

    fn agent_effect(&mut self, host: usize, effect: Effect) {
        match effect {
            Effect::Store(record) => self.agent_store(host, &record),
            Effect::Send { link, message } => {
                if self.trace && !matches!(message, FromAgent::Heartbeat { .. }) {
                    self.log_trace(format_args!("h{host} -> {message:?}"));
                }
                self.check_from_agent(host, &message);
                match frame::encode(&message) {
                    Ok(bytes) => self.send_bytes(link.0, MANAGER, bytes),
                    Err(error) => self.fail(GeneralCheck::NoUnexpectedError, format!("h{host}: {error}")),
                }
            }
            Effect::Close { link } => {
                if let Some(agent) = &mut self.hosts[host].agent {
                    agent.links.remove(&link.0);
                }
                self.close_link(link.0, AGENT);
            }
            Effect::Run { order, operation } => self.run_script(host, order, operation),
            Effect::Kill { order } => self.kill_cgroup(host, order),
            Effect::Watch { order } => self.watch_cgroup(host, order),
            Effect::FeedWatchdogUntil(until) => {
                if let Some(agent) = &mut self.hosts[host].agent {
                    agent.lease = agent.lease.max(until);
                }
                if self.hosts[host].watchdog.is_some() && self.hosts[host].fires_at.is_none() {
                    self.hosts[host].fires_at = Some(self.now);
                }
                self.feed_watchdog(host);
            }
            Effect::Exit => self.agent_leaves(host),
            Effect::ReleaseWatchdog => {
                if let Some(agent) = &mut self.hosts[host].agent {
                    agent.lease = Mono(0);
                }
                self.hosts[host].fires_at = None;
            }
        }
    }

    /// Feeds an armed watchdog while the lease is valid. The hardware timeout restarts at each feed.
    fn feed_watchdog(&mut self, host: usize) {
        let now = self.now;
        let machine = &mut self.hosts[host];
        let Some(agent) = machine.agent.as_ref().filter(|agent| !agent.stopped) else { return };
        let (Some(timeout), Some(_)) = (machine.watchdog, machine.fires_at) else { return };
        if machine.clock.mono(now) < agent.lease {
            machine.fires_at = Some(now + timeout);
            if !std::mem::replace(&mut machine.watched, true) {
                self.on_host(host, timeout, HostTask::Watchdog);
            }
        }
    }

    fn agent_store(&mut self, host: usize, record: &IntentRecord) {
        let full = self.hosts[host].disk_full;
        let machine = &mut self.hosts[host];
        if !full {
            machine.file.append(record);
        }
        let length = machine.file.length();
        let longest = self.scenario.sync_delay;
        let slow = !self.faults_over && self.scenario.faults.victims.contains(&host);
        let delay = if slow && self.rng.disks.one_in(60) {
            self.rng.disks.below(8 * SECOND)
        } else {
            self.rng.disks.below(longest)
        };
        let now = self.now;
        let Some(agent) = &mut self.hosts[host].agent else { return };
        agent.stores += 1;
        if let IntentRecord::Sealed { epoch, run, manager, .. } = record {
            agent.seals.push((agent.stores, *epoch, *run, *manager));
        }
        agent.stored_at = agent.stored_at.max(now + delay);
        let incarnation = agent.incarnation;
        let count = agent.stores;
        let wait = agent.stored_at - now;
        let error = full.then(|| "no space left on device".to_owned());
        if full {
            self.report.disk_full += 1;
        }
        let input = AgentInput::Stored { count, length, error };
        self.on_host(host, wait, HostTask::Agent { incarnation, input });
    }

    /// Delivers an event to the host's current agent, if one is running.
    pub(super) fn notify_agent(&mut self, host: usize, event: Event) {
        if let Some(incarnation) = self.hosts[host].agent.as_ref().map(|agent| agent.incarnation) {
            self.on_host(host, 1000, HostTask::Agent { incarnation, input: AgentInput::Event(event) });
        }
    }
}
