//! Whether the instance of a shared resource is needed on its host.
//!
//! A shared resource has parents in several groups. Its instance on a host is a group of its own, which each
//! parent lists among its children.

use coordinatool_ha_api::ids::{HostId, ResourceId};
use coordinatool_ha_api::status::Phase;
use coordinatool_ha_model::config::{Group, Resource};
use coordinatool_ha_model::protocol::Action;

use super::View;
use crate::engine::parts::resources::ObservedState;

/// What a parent asks of a shared resource on one host. The highest value of all parents decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SharedNeed {
    /// The parent is not running there, or is about to be stopped. The shared resource must stop.
    Unneeded,
    /// The parent is starting, or its state is not certain. The shared resource is left as it is.
    Undecided,
    /// The parent is running, but the manager may not act on it. The shared resource is left as it is.
    Unmanaged,
    /// The parent is running and stays. The shared resource must run.
    Needed,
}

impl<'a> View<'a> {
    /// Returns the instances of the shared resources that depend on a resource, on all hosts.
    pub(crate) fn shared_dependents(&self, parent: &ResourceId) -> impl Iterator<Item = &'a Group> + use<'a> {
        let config = self.config;
        let children = config.resources.get(parent).into_iter().flat_map(|parent| &parent.children);
        // Select the children that have a group of the same name. These are the instances of shared
        // resources, because no other child is the root of its own group.
        children.filter_map(|child| config.groups.get(child.as_str())).map(AsRef::as_ref)
    }

    /// Returns whether an instance of a shared resource is needed. Returns `None` for any other group.
    pub(crate) fn need_of_shared_resource(&self, instance: &Group) -> Option<SharedNeed> {
        instance.clone_of.as_ref()?;
        let parents = self.parents_of(instance);
        let need = parents.iter().map(|parent| self.need_of(parent, &instance.home)).max()?;

        // An operator who has unmanaged all parents expects that their dependents are left alone too.
        if parents.iter().all(|parent| !self.is_managed(&parent.group)) {
            return Some(need.max(SharedNeed::Undecided));
        }
        Some(need)
    }

    /// Returns whether an instance is needed by its parents other than `leaving`.
    pub(crate) fn need_without(&self, instance: &Group, leaving: &ResourceId) -> SharedNeed {
        let others = self.parents_of(instance).into_iter().filter(|parent| parent.spec.id != *leaving);
        others.map(|parent| self.need_of(parent, &instance.home)).max().unwrap_or(SharedNeed::Unneeded)
    }

    /// Returns the parents of an instance. Only parents that can run on the instance's host are included.
    fn parents_of(&self, instance: &Group) -> Vec<&'a Resource> {
        let config = self.config;
        let groups = self.groups.of_host(&instance.home).filter_map(|id| config.groups.get(id));
        groups
            .flat_map(|group| &group.members)
            .filter_map(|member| config.resources.get(member).map(AsRef::as_ref))
            .filter(|resource| resource.children.contains(&instance.root))
            .collect()
    }

    fn need_of(&self, parent: &Resource, host: &HostId) -> SharedNeed {
        let phase = self.groups.get(&parent.group).map(|entry| entry.phase);
        if !self.is_managed(&parent.group) || phase == Some(Phase::Frozen) {
            return self.need_by_state(&parent.spec.id, host).min(SharedNeed::Unmanaged);
        }
        if phase == Some(Phase::Stopping) || self.is_kept_stopped(&parent.spec.id) {
            return SharedNeed::Unneeded;
        }

        // A running parent is about to be stopped if a resource above it has failed.
        let chain = self.with_ancestors(&parent.spec.id);
        chain.map(|name| self.need_by_state(name, host)).min().unwrap_or(SharedNeed::Unneeded)
    }

    fn need_by_state(&self, resource: &ResourceId, host: &HostId) -> SharedNeed {
        let Some(observed) = self.resources.state_of(resource, host) else { return SharedNeed::Unneeded };
        match (observed.pending, observed.state) {
            (Some((_, Action::Stop)), _) => SharedNeed::Unneeded,
            (Some((_, Action::Start)), _) | (_, ObservedState::Unknown) => SharedNeed::Undecided,
            (_, ObservedState::Running { .. }) => SharedNeed::Needed,
            // A single report that a started resource is not running may be wrong.
            (_, ObservedState::Stopped) if observed.needs_stop && observed.not_running_reports == 1 => {
                SharedNeed::Undecided
            }
            (_, ObservedState::Stopped | ObservedState::NotInstalled | ObservedState::Failed(_)) => {
                SharedNeed::Unneeded
            }
        }
    }
}
