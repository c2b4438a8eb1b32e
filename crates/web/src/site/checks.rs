//! Tells what has been checked for a file system. Without this, the absence of alerts could also mean that
//! nothing was read.

use std::collections::BTreeSet;

use coordinatool_observer_api::probe::ProbeStep;
use coordinatool_observer_api::source_name;
use schemars::JsonSchema;
use serde::Serialize;

use super::target::{MountState, Target};
use super::{ConnectionState, Server, Site};

/// A probe's result is outdated if the target has not been probed for this long.
const MAX_PROBE_AGE_SECONDS: u64 = 120;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CheckKind {
    Targets,
    Speed,
    Storage,
    Network,
    Kernel,
    Quotas,
    Probe,
}

impl CheckKind {
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Targets => "mounts, recovery and space",
            Self::Speed => "speed",
            Self::Storage => "storage",
            Self::Network => "LNet",
            Self::Kernel => "kernel log",
            Self::Quotas => "quotas",
            Self::Probe => "client probe",
        }
    }
}

/// A `reason` is a clause in lower case. It describes the first gap that was found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(tag = "state", rename_all = "snake_case")]
pub(crate) enum CheckState {
    /// The data is current. Any fault that the data shows raises an alert.
    Checked,
    /// This optional check is not set up, or is set up for only a part of the file system.
    NotSetUp { reason: String },
    /// Data that should be there is missing or outdated.
    Unknown { reason: String },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub(crate) struct Check {
    pub kind: CheckKind,
    #[serde(flatten)]
    pub state: CheckState,
}

/// A server and its name.
type NamedServer<'a> = (&'a str, &'a Server);

impl Site {
    pub(crate) fn checks(&self, file_system: &str) -> Vec<Check> {
        self.checks_without(file_system, &BTreeSet::new())
    }

    /// Checks the file system as if it lacked the hosts and targets with these names.
    pub(crate) fn checks_without(&self, file_system: &str, left_out: &BTreeSet<&str>) -> Vec<Check> {
        let is_left_out =
            |target: &Target| left_out.contains(target.name()) || left_out.contains(&*target.server);
        let targets = self.targets.values().map(|target| &**target).filter(|target| !is_left_out(target));
        let targets: Vec<_> = targets.filter(|target| target.file_system == file_system).collect();
        let names: BTreeSet<_> = targets.iter().map(|target| &target.server).collect();
        let servers: Vec<NamedServer<'_>> =
            names.into_iter().filter_map(|name| Some((name.as_str(), &**self.servers.get(name)?))).collect();

        // A file system has no targets here if only its HSM daemon or policy engine reports it.
        if targets.is_empty() {
            let reason = "no observer reports a target of this file system".to_owned();
            return vec![Check { kind: CheckKind::Targets, state: CheckState::NotSetUp { reason } }];
        }

        let states = [
            (CheckKind::Targets, unknown_if(self.gap_in_targets(&targets, &servers))),
            (CheckKind::Speed, unknown_if(gap_in_statistics(&targets, &servers))),
            (CheckKind::Storage, unknown_if(gap_in_source(&servers, source_name::STORAGE))),
            (CheckKind::Network, unknown_if(gap_in_source(&servers, source_name::NETWORK))),
            (CheckKind::Kernel, kernel_log_state(&servers)),
            (CheckKind::Quotas, unknown_if(gap_in_source(&servers, source_name::USAGE))),
            (CheckKind::Probe, self.probe_state(file_system, &targets, left_out)),
        ];
        states.into_iter().map(|(kind, state)| Check { kind, state }).collect()
    }

    fn gap_in_targets(&self, targets: &[&Target], servers: &[NamedServer<'_>]) -> Option<String> {
        gap_in_source(servers, source_name::TARGETS)
            .or_else(|| gap_in_source(servers, source_name::HOST))
            .or_else(|| {
                // If a manager has started a target, no "not mounted" alert is raised for it. But the
                // target's recovery and space are unknown until the observer on its new server reports the
                // target.
                let mut unreported = targets.iter().filter(|target| target.state != MountState::Mounted);
                let target = unreported.find(|target| !self.is_stopped_deliberately(target))?;
                Some(format!("no observer reports {}", target.name()))
            })
    }

    /// One client that probes all mounted targets is sufficient.
    fn probe_state(&self, file_system: &str, targets: &[&Target], left_out: &BTreeSet<&str>) -> CheckState {
        let mut state =
            CheckState::NotSetUp { reason: "no observer on a client runs with --probe".to_owned() };
        for (name, client) in &self.servers {
            if !client.probed_file_systems.contains(file_system) || left_out.contains(name.as_str()) {
                continue;
            }
            match gap_in_probe((name, client), targets) {
                Some(reason) => state = CheckState::Unknown { reason },
                None => return CheckState::Checked,
            }
        }
        state
    }
}

fn unknown_if(gap: Option<String>) -> CheckState {
    gap.map_or(CheckState::Checked, |reason| CheckState::Unknown { reason })
}

/// Returns why one of the servers has no current and complete reading of `source`.
fn gap_in_source(servers: &[NamedServer<'_>], source: &str) -> Option<String> {
    servers.iter().find_map(|(name, server)| {
        if let ConnectionState::Lost(why) = &server.connection {
            return Some(format!("the observer on {name} is not responding: {why}"));
        }
        let status = server.sources.get(source);
        if let Some(why) = status.and_then(|status| status.stuck.as_ref().or(status.lasting_problem())) {
            return Some(format!("on {name}: {why}"));
        }
        if server.is_fresh(source) { None } else { Some(format!("{name} has no current {source} data")) }
    })
}

fn gap_in_statistics(targets: &[&Target], servers: &[NamedServer<'_>]) -> Option<String> {
    gap_in_source(servers, source_name::TARGETS).or_else(|| {
        let mut mounted = targets.iter().filter(|target| target.state == MountState::Mounted);
        let target = mounted.find(|target| target.facts.operations.is_none())?;
        Some(format!("the statistics of {} on {} are unreadable", target.name(), target.server))
    })
}

fn kernel_log_state(servers: &[NamedServer<'_>]) -> CheckState {
    for (name, server) in servers.iter().filter(|(_, server)| !server.is_silent()) {
        if !server.sources.contains_key(source_name::KERNEL) {
            let reason = format!("the observer on {name} runs with --logs off, or is an older version");
            return CheckState::NotSetUp { reason };
        }
        if let Some(why) = &server.kernel.unavailable {
            return CheckState::NotSetUp { reason: format!("on {name}: {why}") };
        }
    }
    unknown_if(gap_in_source(servers, source_name::KERNEL))
}

/// Returns why a client's probe says nothing about one of the mounted `targets`.
fn gap_in_probe((name, client): NamedServer<'_>, targets: &[&Target]) -> Option<String> {
    gap_in_source(&[(name, client)], source_name::PROBE).or_else(|| {
        let mut mounted = targets.iter().filter(|target| target.state == MountState::Mounted);
        mounted.find_map(|target| {
            let result = client.probe.result_of(target.name());
            let why = match result.map(|result| (&result.failure, result.age_seconds)) {
                Some((Some(failure), _)) if matches!(failure.step, ProbeStep::Create | ProbeStep::Open) => {
                    &failure.error
                }
                Some((Some(_), _) | (None, Some(..=MAX_PROBE_AGE_SECONDS))) => return None,
                _ => "there is no current result",
            };
            Some(format!("{name} cannot probe {}: {why}", target.name()))
        })
    })
}
