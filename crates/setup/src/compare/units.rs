//! Decides how each unit of a host gets the settings of a bundle.

use super::state::{ActiveUnit, State};
use super::{Facts, mounts};
use crate::bundle::{Bundle, Unit};
use crate::report::{Action, UnitAction};

/// A unit as systemd reports it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct UnitState {
    pub is_installed: bool,
    pub is_enabled: bool,
    pub activity: Activity,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Activity {
    #[default]
    Stopped,
    /// It is not ready yet, or waits for an automatic restart.
    Starting,
    Running,
}

/// Who has written the configuration file of redis, Sentinel or etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SeedState {
    Missing,
    PackageDefault,
    /// Setup has written the file for this site.
    Own,
    Foreign,
}

pub(super) fn actions(bundle: &Bundle, state: &State, facts: &Facts) -> Vec<UnitAction> {
    let names: Vec<String> = bundle.units.iter().map(|unit| facts.unit_name(unit)).collect();
    let mut actions = Vec::new();

    // A service stops before those that it depends on.
    let mut obsolete: Vec<_> = state.units.iter().filter(|(name, _)| !names.contains(name)).collect();
    obsolete.sort_by_key(|(_, active)| std::cmp::Reverse(active.service));
    for (name, active) in obsolete {
        let action = if bundle.unit(active.service).is_some() { Action::Replace } else { Action::Stop };
        actions.push(UnitAction { service: active.service, unit: name.clone(), action });
    }

    for (unit, name) in bundle.units.iter().zip(&names) {
        for action in actions_of(unit, name, state.units.get(name), facts) {
            actions.push(UnitAction { service: unit.service, unit: name.clone(), action });
        }
    }
    actions
}

/// Returns the names of the units that are neither running nor stopped.
pub(super) fn starting(facts: &Facts) -> Vec<String> {
    let starting = facts.units.iter().filter(|(_, state)| state.activity == Activity::Starting);
    starting.map(|(name, _)| name.clone()).collect()
}

/// Returns the names of the units that need a start although setup has started them before.
pub(super) fn stopped(actions: &[UnitAction], state: &State) -> Vec<String> {
    let starts = actions.iter().filter(|unit| unit.action == Action::Start);
    starts.map(|start| start.unit.clone()).filter(|name| state.units.contains_key(name)).collect()
}

/// `active` is `None` if setup has never started the unit.
fn actions_of(unit: &Unit, name: &str, active: Option<&ActiveUnit>, facts: &Facts) -> Vec<Action> {
    if facts.seeds.get(&unit.service).is_some_and(|seed| *seed != SeedState::Own) {
        return vec![Action::Initialize];
    }

    let found = facts.units.get(name).copied().unwrap_or_default();
    let mut actions = Vec::new();
    if found.activity != Activity::Running
        && let Some(missing) = missing_prerequisite(unit, facts)
    {
        return vec![missing];
    }
    if found.activity == Activity::Stopped {
        // A new instance gets the shared state from the running ones, so it needs no reload.
        if active.is_none() {
            return vec![Action::Start];
        }
        actions.push(Action::Start);
    } else if active.and_then(|active| active.restart_digest.as_ref()) != Some(&unit.restart_digest) {
        actions.push(Action::Restart);
    }

    let is_reloaded_by_start = !actions.is_empty() && unit.service.restart_includes_reload();
    if active.and_then(|active| active.reload_digest.as_ref()) != Some(&unit.reload_digest)
        && !is_reloaded_by_start
    {
        actions.push(Action::Reload);
    }
    if !found.is_enabled && found.activity != Activity::Stopped {
        actions.push(Action::Enable);
    }
    actions
}

pub(super) fn missing_prerequisite(unit: &Unit, facts: &Facts) -> Option<Action> {
    if let Some(mount) = unit.mount.as_ref().filter(|mount| !facts.mounts.contains(*mount)) {
        return Some(Action::AwaitMount(mount.clone()));
    }
    if let Some(point) = unit.directories.iter().find_map(|directory| mounts::missing_mount(directory, facts))
    {
        return Some(Action::AwaitMount(point.clone()));
    }
    let missing = unit.directories.iter().find(|directory| !facts.directories.contains(*directory));
    missing.cloned().map(Action::AwaitDirectory)
}
