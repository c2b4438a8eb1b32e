//! Finds targets that the configuration lacks, as after the restore of an old backup. The manager would fence their
//! server, and start them nowhere.
//!
//! The findings are stored, because they matter most when that server or the MGS is down. Only the administrator
//! knows whether a target that has disappeared is still needed, so only `ctool ha clear NAME` confirms its removal. A
//! reload cannot, because many commands reload for other reasons.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_base::time::{Now, Wall};
use coordinatool_ha_api::file_system::Role;
use coordinatool_ha_api::ids::{HostId, ResourceId};
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::file_system::device::DetailedSurvey;
use coordinatool_ha_model::file_system::names::parse_target;
use coordinatool_ha_model::protocol::ResourceSpec;
use coordinatool_ha_model::storage;

use super::machine::Engine;
use super::view::View;
use super::view::marks::Mark;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UnconfiguredTarget {
    pub name: String,
    pub evidence: Evidence,
    pub since: Wall,
}

/// What shows that a target exists. An alert names the first of these that applies.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Evidence {
    /// The client log lists the target as active.
    Registered,
    /// The target has left the client log without a deactivation, as in a writeconf.
    Erased,
    Mounted(HostId),
}

impl UnconfiguredTarget {
    pub(crate) fn file_system(&self) -> &str {
        self.name.rsplit_once('-').map_or("", |(system, _)| system)
    }
}

/// Returns whether a target of `ha.d` has this name, or a resource is named after it.
pub(super) fn has_target(config: &Config, name: &str) -> bool {
    let mut targets = config.file_systems.values().flat_map(|system| &system.targets);
    config.resources.contains_key(name) || targets.any(|target| target.name == name)
}

impl View<'_> {
    /// Returns the resources that are down on purpose: stopped by an operator, retired, or not yet formatted.
    pub(super) fn resources_out_of_use(&self) -> BTreeSet<ResourceId> {
        let members = self.config.groups.values().flat_map(|group| {
            let is_group_out = self.is_stopped_by_operator(group) || self.groups.is_held_by_job(&group.id);
            group.members.iter().filter(move |member| is_group_out || self.is_kept_stopped(member))
        });

        // `ctool site start` would skip a lost target, and report success.
        members
            .filter(|member| self.resources.running_on(member).is_none() && !self.starts_with_site(member))
            .cloned()
            .collect()
    }

    /// Returns the marks that an operator removes by naming a target or its file system, with their targets.
    pub(super) fn unconfirmed_removals(&self, name: &str) -> Vec<(String, Mark)> {
        let marks = self.marks().filter_map(|mark| match &mark {
            Mark::DroppedTarget(target) => Some((target.to_string(), mark)),
            Mark::Unconfigured(target) if target.evidence != Evidence::Registered => {
                Some((target.name.clone(), mark))
            }
            _ => None,
        });

        // A pool or a host can have the name of a file system, and its failures are then what the operator means.
        let config = self.config;
        let is_configured = config.resources.contains_key(name)
            || config.groups.contains_key(name)
            || config.hosts.contains_key(name);
        let is_in_system =
            |target: &str| parse_target(target).is_some_and(|(system, ..)| system == Some(name));
        marks.filter(|(target, _)| target == name || (!is_configured && is_in_system(target))).collect()
    }
}

impl Engine {
    /// Marks the targets that have left the configuration while in use. The cause can be a file that is missing from
    /// `ha.d`.
    pub(super) fn mark_dropped_targets(&mut self, was_in_use: impl Fn(&ResourceId) -> bool) {
        let names = self.resources.unconfigured_targets().filter(|name| was_in_use(name));
        let dropped = names.map(|name| Mark::DroppedTarget(name.clone()));
        for mark in Vec::from_iter(dropped.filter(|mark| !self.view().has_mark(mark))) {
            self.state.record(mark.addition());
        }
    }

    /// Call this after a configuration change, while the state still has the data of removed targets.
    pub(super) fn configure_unconfigured_targets(&mut self, now: Now) {
        // A target can also return under another name.
        let lacking: BTreeSet<_> = self.resources.unconfigured_targets().collect();
        let names = self.resources.values().map(|definition| &definition.spec.id);
        let present: BTreeSet<_> = names.filter(|name| !lacking.contains(name)).cloned().collect();
        self.forget_dropped(|name| present.contains(name));

        if !self.config.settings.check_service_nodes {
            return self.forget_unconfigured(|_, _| true);
        }
        self.forget_unconfigured(|config, target| has_target(config, &target.name));

        // Stored NIDs come from the client log. A writeconf can erase that log before it is read again.
        let registered = self.state.service_nodes.keys().filter(|name| {
            let Some((Some(system), Role::Mdt | Role::Ost, _)) = parse_target(name) else { return false };
            self.config.file_systems.contains_key(system) && !self.state.retired.contains(*name)
        });
        self.note_unconfigured(now, registered.cloned().collect(), &Evidence::Registered);

        // The logs of other file systems are not read, so nothing else would end these alerts.
        self.forget_unconfigured(|config, target| {
            target.evidence == Evidence::Registered && !config.file_systems.contains_key(target.file_system())
        });
    }

    pub(super) fn registered_targets_read(
        &mut self,
        now: Now,
        system: &str,
        registered: &BTreeMap<String, Vec<String>>,
        retired: &BTreeSet<&str>,
    ) {
        let is_erased = |target: &UnconfiguredTarget| {
            target.evidence == Evidence::Registered
                && target.file_system() == system
                && !registered.contains_key(&target.name)
                && !retired.contains(target.name.as_str())
        };
        let erased = self.view().unconfigured_targets().filter(is_erased).map(|target| target.name).collect();
        self.note_unconfigured(now, erased, &Evidence::Erased);

        let active = registered.keys().filter(|name| !retired.contains(name.as_str()));
        self.note_unconfigured(now, active.cloned().collect(), &Evidence::Registered);

        // A deactivation on the MGS confirms the removal too.
        let deactivated: BTreeSet<_> = self
            .view()
            .unconfigured_targets()
            .filter(|target| {
                target.evidence == Evidence::Registered && retired.contains(target.name.as_str())
            })
            .map(|target| target.name)
            .collect();
        self.forget_dropped(|name| deactivated.contains(name.as_str()));
        self.forget_unconfigured(|_, target| match target.evidence {
            _ if deactivated.contains(&target.name) => true,
            Evidence::Registered => is_erased(target),
            Evidence::Erased => registered.contains_key(&target.name),
            Evidence::Mounted(_) => false,
        });
    }

    pub(super) fn mounts_read(&mut self, now: Now, host: &HostId, answer: &str) {
        let Ok(DetailedSurvey { survey, mount_options: Some(options) }) = serde_json::from_str(answer) else {
            return;
        };

        let mut mounted = BTreeSet::new();
        for target in survey.targets {
            let Some((Some(_), ..)) = parse_target(&target.label) else { continue };
            if has_target(&self.config, &target.label) || self.may_be_in_ha_yaml(host, &target.mountpoint) {
                continue;
            }

            // A snapshot has its own file system name, and needs no failover (`snapshot_mount_target` in
            // `lustre/utils/lsnapshot.c`).
            let options = options.get(&target.mountpoint).map_or("", String::as_str);
            if !options.split(',').any(|option| option == "rdonly_dev") {
                mounted.insert(target.label);
            }
        }
        self.note_unconfigured(now, mounted, &Evidence::Mounted(host.clone()));
    }

    /// Stores the evidence for those of the targets that are not configured.
    fn note_unconfigured(&mut self, now: Now, mut names: BTreeSet<String>, evidence: &Evidence) {
        names.retain(|name| !has_target(&self.config, name));
        if names.is_empty() {
            return;
        }

        for known in self.view().unconfigured_targets().filter(|known| known.evidence == *evidence) {
            names.remove(&known.name);
        }
        for name in names {
            let target = UnconfiguredTarget { name, evidence: evidence.clone(), since: now.wall };
            self.state.record(Mark::Unconfigured(target).addition());
        }
    }

    fn forget_dropped(&mut self, is_obsolete: impl Fn(&ResourceId) -> bool) {
        for target in Vec::from_iter(self.view().dropped_targets().filter(is_obsolete)) {
            self.state.record(Mark::DroppedTarget(target).removal());
        }
    }

    fn forget_unconfigured(&mut self, is_obsolete: impl Fn(&Config, &UnconfiguredTarget) -> bool) {
        for target in Vec::from_iter(self.view().unconfigured_targets()) {
            if is_obsolete(&self.config, &target) {
                self.state.record(Mark::Unconfigured(target).removal());
            }
        }
    }

    /// A target in `ha.yaml` has no configured label, and its paths can be links, so it could be any mount of its hosts.
    /// Of a site's own resource agent, only the parameters are known.
    fn may_be_in_ha_yaml(&self, host: &HostId, mountpoint: &str) -> bool {
        let is_from_ha_d = |spec: &ResourceSpec| {
            let mut targets = self.config.file_systems.values().flat_map(|system| &system.targets);
            targets.any(|target| target.resource == spec.id)
        };
        self.resources.values().filter(|one| one.is_configured && one.candidates.contains_key(host)).any(
            |one| {
                let names_mountpoint = one.spec.parameters.values().any(|value| value == mountpoint);
                (storage::is_target(&one.spec) || names_mountpoint) && !is_from_ha_d(&one.spec)
            },
        )
    }
}
