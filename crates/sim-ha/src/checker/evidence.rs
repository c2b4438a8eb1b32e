//! Tracks what each manager was told about the power of hosts, and whether that was true.
//!
//! A manager is *deceived* about a host if it was told that the running host is off, and nothing has shown it
//! otherwise. Only then can the checker excuse a double mount or the power-off of a wrong machine.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_api::ids::{CallId, HostId, LinkId, ResourceId};
use coordinatool_ha_core::engine::{Effect, Event};
use coordinatool_ha_model::command::{Command, Request};
use coordinatool_ha_model::fencing::DeviceAnswer;
use coordinatool_ha_model::protocol::FromAgent;
use coordinatool_ha_model::state::FenceAction;

use crate::clock::nanoseconds;
use crate::device_names::disk_of;
use crate::world::World;

/// What one manager was told.
#[derive(Debug, Clone, Default)]
pub(super) struct Evidence {
    /// The host of each open connection.
    links: BTreeMap<LinkId, usize>,
    /// The answers of fence devices that the engine has not received yet.
    answers: BTreeMap<CallId, AnswerTruth>,
    /// The hosts that have reported their UUID to this process.
    identified_hosts: BTreeSet<usize>,
    /// The devices whose latest report is "off", each as its host and its number.
    off_reports: BTreeSet<(usize, usize)>,
    deceptions: BTreeMap<usize, Deception>,
    findings: BTreeMap<Finding, Durability>,
    /// The operator's command that the engine is handling.
    command: Option<Command>,
}

/// The truth about an answer of a fence device.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AnswerTruth {
    /// The host for which the manager has called the device.
    pub host: usize,
    /// 0 for the BMC, or the number of an outlet.
    pub device: usize,
    /// The host was running, so the answer "off" would deceive the manager.
    pub can_deceive: bool,
}

#[derive(Debug, Clone, Copy)]
struct Deception {
    source: DeceptionSource,
    at: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DeceptionSource {
    FenceDevice,
    Operator,
}

/// A fact that a manager was shown, and that all its later decisions must respect.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Finding {
    /// The host's BMC has reported the UUID of another machine.
    WrongMachine {
        host: usize,
    },
    /// The disk of a resource has refused a start, because the host is using it.
    DiskInUse {
        host: usize,
        resource: ResourceId,
    },
    Maintenance {
        host: usize,
        until: u64,
    },
}

/// Whether a finding must survive a crash of the manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Durability {
    Volatile,
    Stored,
}

impl Evidence {
    /// Returns the hosts about which the manager is deceived.
    pub(super) fn deceptions(&self) -> impl Iterator<Item = (usize, DeceptionSource)> {
        self.deceptions.iter().map(|(host, deception)| (*host, deception.source))
    }

    /// Returns whether the latest report of one of a host's devices is "off".
    pub(super) fn was_reported_off(&self, host: usize) -> bool {
        self.off_reports.iter().any(|(reported, _)| *reported == host)
    }

    pub(super) fn has_uuid_of(&self, host: usize) -> bool {
        self.identified_hosts.contains(&host)
    }

    pub(super) fn is_in_maintenance(&self, host: usize, now: u64) -> bool {
        self.findings.keys().any(|finding| {
            matches!(finding, Finding::Maintenance { host: own, until } if *own == host && now < *until)
        })
    }

    /// Messages that waited during a pause may be older than a report that the manager has already read.
    pub(super) fn manager_resumed(&mut self, now: u64) {
        self.deceptions.values_mut().for_each(|deception| deception.at = now);
    }

    /// Ends the findings that come from the disks of the resources that `is_affected` selects.
    pub(super) fn dismiss_disks(&mut self, is_affected: impl Fn(&ResourceId) -> bool) {
        self.findings
            .retain(|it, _| !matches!(it, Finding::DiskInUse { resource, .. } if is_affected(resource)));
    }

    pub(super) fn forget_findings(&mut self) {
        self.findings.clear();
    }

    fn was_seen_on_a_disk(&self, host: usize) -> bool {
        self.findings.keys().any(|it| matches!(it, Finding::DiskInUse { host: own, .. } if *own == host))
    }
}

/// Questions about the evidence.
impl World {
    /// Returns whether any manager is deceived about a host.
    pub(crate) fn counts_falsely_as_off(&self, host: usize) -> bool {
        self.checker.managers.iter().any(|facts| facts.evidence.deceptions.contains_key(&host))
    }

    /// Returns whether the configuration has the BMC of `host` for another host too.
    pub(super) fn has_shared_bmc(&self, host: usize) -> bool {
        let hosts = &self.scenario.config.hosts;
        let Some(bmc) = hosts.get(&self.hosts[host].id).and_then(|own| own.fencing.first()) else {
            return false;
        };
        hosts.values().filter(|other| other.fencing.first() == Some(bmc)).count() > 1
    }

    /// Returns whether a UUID or the configuration has shown a manager that a device may control another
    /// machine.
    pub(super) fn is_exposed(&self, manager: usize, host: usize, device: usize) -> bool {
        let findings = &self.checker.managers[manager].evidence.findings;
        device == 0 && (findings.contains_key(&Finding::WrongMachine { host }) || self.has_shared_bmc(host))
    }
}

/// Observations.
impl World {
    /// Remembers the truth about an answer that is on its way to a manager.
    pub(crate) fn observe_answer(&mut self, manager: usize, call: CallId, truth: AnswerTruth) {
        self.checker.managers[manager].evidence.answers.insert(call, truth);
    }

    /// Observes an event before the engine receives it.
    pub(super) fn observe_for_evidence(&mut self, manager: usize, event: &Event) {
        let is_stored = self.managers[manager].process.as_ref().is_some_and(|process| !process.is_waiting());
        let evidence = &mut self.checker.managers[manager].evidence;
        if is_stored {
            evidence.findings.values_mut().for_each(|durability| *durability = Durability::Stored);
        }

        evidence.command = None;
        match event {
            Event::Fenced { call, answer } => {
                if let Some(truth) = evidence.answers.remove(call) {
                    self.observe_device_report(manager, truth, answer);
                }
            }
            Event::Received { link, message } => {
                if let Some(host) = evidence.links.get(link).copied() {
                    self.observe_sign_of_life(manager, host, message);
                }
            }
            Event::Request(Request { command, dry_run: false, .. }) => {
                evidence.command = Some(command.clone())
            }
            _ => {}
        }
    }

    fn observe_device_report(&mut self, manager: usize, truth: AnswerTruth, answer: &DeviceAnswer) {
        let AnswerTruth { host, device, can_deceive } = truth;
        let is_exposed = self.is_exposed(manager, host, device);
        let machine = &self.hosts[host];
        let is_configured = self.managers[manager]
            .process
            .as_ref()
            .is_some_and(|process| process.engine.config().hosts.contains_key(&machine.id));
        let evidence = &mut self.checker.managers[manager].evidence;

        match answer {
            DeviceAnswer::Uuid(uuid) if *uuid == machine.uuid => {
                evidence.findings.remove(&Finding::WrongMachine { host });
            }
            DeviceAnswer::Uuid(_) if is_configured && evidence.identified_hosts.contains(&host) => {
                evidence.findings.entry(Finding::WrongMachine { host }).or_insert(Durability::Volatile);
            }
            DeviceAnswer::On => {
                evidence.off_reports.remove(&(host, device));
            }
            DeviceAnswer::Off => {
                evidence.off_reports.insert((host, device));

                // The BMC is one fence level, and all outlets together are the other.
                let mut outlets = 1..machine.devices.len();
                let is_level_off =
                    device == 0 || outlets.all(|it| evidence.off_reports.contains(&(host, it)));
                if can_deceive && is_level_off && !is_exposed && !evidence.was_seen_on_a_disk(host) {
                    self.deceive(manager, host, DeceptionSource::FenceDevice);
                }
                if is_level_off && !self.hosts[host].is_on() {
                    self.observe_off_report(host);
                }
            }
            _ => {}
        }
    }

    fn deceive(&mut self, manager: usize, host: usize, source: DeceptionSource) {
        self.log_trace(format_args!("manager {manager} is deceived about h{host} by: {source:?}"));
        self.checker.ever_falsely_off.insert(host);
        let deception = Deception { source, at: self.now };
        self.checker.managers[manager].evidence.deceptions.insert(host, deception);
    }

    fn observe_sign_of_life(&mut self, manager: usize, host: usize, message: &FromAgent) {
        let detection_time = nanoseconds(self.scenario.config.settings.detection_time);
        let evidence = &mut self.checker.managers[manager].evidence;

        // A message on an existing connection may have been sent before the host was reported as off.
        if evidence.deceptions.get(&host).is_some_and(|it| self.now > it.at + detection_time) {
            evidence.deceptions.remove(&host);
        }

        match message {
            FromAgent::Welcome(welcome) => {
                evidence.deceptions.remove(&host);
                evidence
                    .findings
                    .retain(|it, _| !matches!(it, Finding::DiskInUse { host: own, .. } if *own == host));
                if welcome.system_uuid.is_some() {
                    evidence.identified_hosts.insert(host);
                }
            }
            FromAgent::Sealed { .. } => self.observe_registration(manager, host),
            _ => {}
        }
    }

    /// Observes that a manager has received a disk's refusal to start a resource. The refusal exposes each
    /// host that the manager takes for off, and that is in fact using the disk.
    pub(super) fn observe_disk_refusal(&mut self, manager: usize, resource: &ResourceId) {
        let Some(process) = &self.managers[manager].process else { return };
        let config = process.engine.config();
        let Some(configured) = config.resources.get(resource) else { return };
        let Some(volume) = disk_of(&configured.spec) else { return };

        // The loader rejects a floating group with a disk, and the manager keeps no former hosts for it.
        if config.groups[&configured.group].rules.floats {
            return;
        }

        let now = self.managers[manager].clock.mono(self.now);
        let evidence = &mut self.checker.managers[manager].evidence;
        for (host, machine) in self.hosts.iter().enumerate() {
            let is_connected = process.engine.connected_for(&machine.id, now).is_some();
            if machine.active.contains_key(&volume)
                && !is_connected
                && evidence.deceptions.remove(&host).is_some()
            {
                let finding = Finding::DiskInUse { host, resource: resource.clone() };
                evidence.findings.insert(finding, Durability::Volatile);
                self.report.exposed_by_disk += 1;
            }
        }
    }

    /// Observes the step that an engine has just taken: its connections, and the command that it has accepted.
    pub(crate) fn observe_step_for_evidence(&mut self, manager: usize, effects: &[Effect]) {
        for effect in effects {
            match effect {
                Effect::Connect { link, host, .. } => {
                    let host = self.number_of(host);
                    self.checker.managers[manager].evidence.links.insert(*link, host);
                }
                Effect::Close { link } => drop(self.checker.managers[manager].evidence.links.remove(link)),
                _ => {}
            }
        }

        let is_accepted = effects.iter().any(|effect| matches!(effect, Effect::Reply { answer: Ok(_), .. }));
        if let Some(command) = self.checker.managers[manager].evidence.command.take()
            && is_accepted
        {
            self.observe_accepted_command(manager, command);
        }
    }

    fn observe_accepted_command(&mut self, manager: usize, command: Command) {
        match command {
            Command::ConfirmOff { host } => {
                let host = self.number_of(&host);
                if self.hosts[host].is_on() {
                    self.report.wrong_confirmations += 1;
                    self.checker.wrongly_confirmed.insert(host);
                    self.deceive(manager, host, DeceptionSource::Operator);
                }
            }
            Command::Maintenance { target: Some(target), time } => {
                let Some(&host) = self.checker.numbers.get(&HostId::from(target)) else { return };
                let findings = &mut self.checker.managers[manager].evidence.findings;
                findings
                    .retain(|it, _| !matches!(it, Finding::Maintenance { host: own, .. } if *own == host));
                let until = self.now + nanoseconds(time);
                findings.insert(Finding::Maintenance { host, until }, Durability::Volatile);
            }
            // A reset replaces the stored findings about the host's devices, and a crash can tear that write.
            Command::Reset { host } => {
                let finding = Finding::WrongMachine { host: self.number_of(&host) };
                let findings = &mut self.checker.managers[manager].evidence.findings;
                findings.entry(finding).and_modify(|durability| *durability = Durability::Volatile);
            }
            Command::Reload { config } => {
                let evidence = &mut self.checker.managers[manager].evidence;
                evidence.dismiss_disks(|resource| !config.resources.contains_key(resource));
            }
            _ => {}
        }
    }

    /// Keeps only the stored evidence when a manager process starts.
    pub(super) fn restart_evidence(&mut self, manager: usize) {
        let evidence = &mut self.checker.managers[manager].evidence;
        let mut findings = std::mem::take(&mut evidence.findings);
        findings.retain(|_, durability| *durability == Durability::Stored);
        *evidence = Evidence { findings, ..Evidence::default() };

        for host in self.checker.wrongly_confirmed.clone() {
            if self.has_stored_confirmation(manager, host) {
                self.deceive(manager, host, DeceptionSource::Operator);
            }
        }
    }

    pub(super) fn has_stored_confirmation(&self, manager: usize, host: usize) -> bool {
        let Some(process) = &self.managers[manager].process else { return false };
        let attempts = process.engine.state().fence_attempts(&self.hosts[host].id);
        attempts.iter().any(|attempt| attempt.is(FenceAction::Confirm))
    }
}
