//! The order of an installation. All hosts finish one step before any of them begins the next.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::report::{Action, Report, UnitAction};
use crate::service::Service;

/// The steps, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Step {
    /// Only reports the changes.
    Examine,
    /// Writes the files and opens the ports. No service is told yet.
    WriteFiles,
    /// Starts, restarts or reloads a service.
    Activate(Service),
    /// Stops the services that the host no longer needs, and removes their files. This follows the managers'
    /// reload, because a manager fences a host whose agent stops.
    Remove,
    /// Makes each remaining Sentinel forget the Sentinels that the previous step has stopped.
    ResetSentinel,
    /// Waits until the services work.
    Verify,
}

impl Step {
    /// Returns the step that performs an action, or `None` if it must wait for the administrator.
    pub(crate) fn of(unit: &UnitAction) -> Option<Self> {
        Some(match (unit.service, &unit.action) {
            (_, action) if action.is_postponed() => return None,
            (_, Action::Stop) => Self::Remove,
            (Service::Sentinel, Action::Reload) => Self::ResetSentinel,
            (service, _) => Self::Activate(service),
        })
    }
}

/// Hosts that run a step at the same time.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Batch {
    pub step: Step,
    pub hosts: Vec<String>,
}

/// Returns the batches that carry out the reports, up to [`Step::ResetSentinel`].
///
/// A running service is restarted or reloaded on one host at a time, and before new instances start: a
/// single manager or daemon must move its state into etcd or redis before it gets standbys.
pub(crate) fn schedule(reports: &[(String, Report)]) -> Vec<Batch> {
    #[derive(Default)]
    struct Hosts {
        running: Vec<String>,
        new: Vec<String>,
    }

    // Even a host without changes writes its state, so that it adopts files which already match.
    let mut steps: BTreeMap<Step, Hosts> = BTreeMap::new();
    for (host, report) in reports {
        steps.entry(Step::WriteFiles).or_default().new.push(host.clone());

        let mut is_new_by_step = BTreeMap::new();
        for unit in &report.actions {
            let Some(step) = Step::of(unit) else { continue };
            *is_new_by_step.entry(step).or_default() |=
                matches!(unit.action, Action::Initialize | Action::Start);
        }
        if report.files.iter().any(|file| file.change.is_removal()) {
            is_new_by_step.entry(Step::Remove).or_insert(false);
        }

        for (step, is_new) in is_new_by_step {
            let hosts = steps.entry(step).or_default();
            if is_new { hosts.new.push(host.clone()) } else { hosts.running.push(host.clone()) }
        }
    }

    let mut batches = Vec::new();
    for (step, Hosts { running, new }) in steps {
        let alone = |host| Batch { step, hosts: vec![host] };
        batches.extend(running.into_iter().map(alone));
        if matches!(step, Step::Activate(service) if service.is_replicated()) {
            batches.extend(new.into_iter().map(alone));
        } else if !new.is_empty() {
            batches.push(Batch { step, hosts: new });
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_services_change_one_at_a_time_and_stop_last() {
        let host = |name: &str, actions: &[(Service, Action)]| {
            let actions = actions.iter().cloned();
            let actions =
                actions.map(|(service, action)| UnitAction { service, unit: String::new(), action });
            (name.to_owned(), Report { actions: actions.collect(), ..Report::default() })
        };
        let batches = schedule(&[
            host("a", &[(Service::Etcd, Action::Initialize), (Service::Manager, Action::Start)]),
            host("b", &[(Service::Etcd, Action::Initialize), (Service::Manager, Action::Restart)]),
            host("c", &[(Service::Agent, Action::Stop), (Service::Sentinel, Action::Reload)]),
            host("d", &[(Service::Agent, Action::Start), (Service::Mover, Action::Restart)]),
            host("e", &[(Service::Agent, Action::Start), (Service::Mover, Action::Restart)]),
            host("f", &[(Service::Mover, Action::AwaitMount("/mnt".to_owned()))]),
        ]);

        let order: Vec<_> = batches.iter().map(|batch| (batch.step, batch.hosts.concat())).collect();
        let expected = [
            (Step::WriteFiles, "abcdef"),
            (Step::Activate(Service::Etcd), "a"),
            (Step::Activate(Service::Etcd), "b"),
            (Step::Activate(Service::Agent), "de"),
            (Step::Activate(Service::Manager), "b"),
            (Step::Activate(Service::Manager), "a"),
            (Step::Activate(Service::Mover), "d"),
            (Step::Activate(Service::Mover), "e"),
            (Step::Remove, "c"),
            (Step::ResetSentinel, "c"),
        ];
        assert_eq!(order, expected.map(|(step, hosts)| (step, hosts.to_owned())));
    }
}
