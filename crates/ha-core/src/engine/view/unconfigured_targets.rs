//! Alerts for targets that exist, but that the configuration lacks. Nothing would fail them over.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_api::alert::DetailedAlert;
use coordinatool_ha_api::status::AlertKind;
use coordinatool_ha_model::storage;

use super::View;
use super::service_nodes::abbreviated;
use crate::engine::unconfigured_targets::{Evidence, UnconfiguredTarget};

impl View<'_> {
    /// Several sources can show the same target, so each skips those that are already reported.
    pub(super) fn unconfigured_target_alerts(&self) -> Vec<DetailedAlert> {
        if !self.may_act() {
            return Vec::new();
        }

        let mut alerts = self.removed_mount_alerts();
        alerts.extend(self.dropped_target_alert(&alerts));
        alerts.extend(self.found_target_alerts(&alerts));
        alerts
    }

    /// Returns an alert for each mounted target that the configuration has lost, as with a renamed file in `ha.d`.
    fn removed_mount_alerts(&self) -> Vec<DetailedAlert> {
        let mut alerts = Vec::new();
        for (id, definition) in
            self.resources.iter().filter(|(_, one)| !one.is_configured && storage::is_target(&one.spec))
        {
            let Some((host, observed)) =
                definition.candidates.iter().find(|(_, observed)| observed.is_running())
            else {
                continue;
            };

            // After a reload with another name for the same disk, both definitions find the mount.
            let name = &definition.spec.id;
            let is_configured = self.resources.running_on(name) == Some(host)
                || self.resources.same_resource(*id).any(|(_, other)| other.is_configured);
            if !is_configured && !is_reported(name.as_str(), &alerts) {
                let text = format!(
                    "{name} is mounted on {host}, but is no longer configured, and will not be restarted or failed \
                     over; put it back, or unmount it and run `ctool ha clear {name}`"
                );
                alerts.push(DetailedAlert::new(
                    AlertKind::TargetNotInService,
                    name.as_str(),
                    text,
                    observed.since.0,
                ));
            }
        }
        alerts
    }

    fn dropped_target_alert(&self, reported: &[DetailedAlert]) -> Option<DetailedAlert> {
        // The alerts for found targets have more specific advice.
        let found: BTreeSet<_> = self.unconfigured_targets().map(|target| target.name).collect();
        let is_covered = |name: &str| found.contains(name) || is_reported(name, reported);
        let unmounted: Vec<_> = self.dropped_targets().filter(|name| !is_covered(name.as_str())).collect();
        let first = unmounted.first()?;

        let text = format!(
            "the configuration has lost {} of the earlier targets, such as {first}, so they are not started; put \
             them back, or confirm each removal with `ctool ha clear TARGET`",
            unmounted.len()
        );
        let since = self.leadership.started_at_wall();
        Some(DetailedAlert::new(AlertKind::TargetNotInService, first.as_str(), text, since))
    }

    /// Returns one alert for each file system and piece of evidence.
    fn found_target_alerts(&self, reported: &[DetailedAlert]) -> Vec<DetailedAlert> {
        let mut targets: Vec<_> = self.unconfigured_targets().collect();
        targets.sort_by(|one, other| one.evidence.cmp(&other.evidence));

        let mut covered: BTreeSet<_> = reported.iter().map(|alert| &alert.object).collect();
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for target in targets.iter().filter(|target| covered.insert(&target.name)) {
            groups.entry((target.file_system(), &target.evidence)).or_default().push(target);
        }
        groups.values().filter_map(|group| found_target_alert(group)).collect()
    }
}

fn found_target_alert(targets: &[&UnconfiguredTarget]) -> Option<DetailedAlert> {
    let first = targets.first()?;
    let system = first.file_system();
    let names = abbreviated(&Vec::from_iter(targets.iter().map(|target| target.name.as_str())));

    let text = match &first.evidence {
        Evidence::Registered => format!(
            "the MGS lists targets that ha.d lacks, so they are not started or failed over: {names}; add them and \
             reload, or deactivate a retired OST with `lctl conf_param TARGET.osc.active=0`"
        ),
        Evidence::Erased => format!(
            "clients cannot reach the files on {names}, which ha.d lacks and the MGS has forgotten; add the targets and \
             run `ctool fs nids {system} --writeconf`, or confirm each removal with `ctool ha clear TARGET`"
        ),
        Evidence::Mounted(host) => format!(
            "targets that ha.d lacks were found mounted on {host}, and are not started or failed over: {names}; add them \
             and reload, add a whole file system with `ctool fs import {system}`, or unmount each and run \
             `ctool ha clear TARGET`"
        ),
    };
    Some(DetailedAlert::new(AlertKind::TargetNotInService, &first.name, text, first.since.0))
}

fn is_reported(target: &str, alerts: &[DetailedAlert]) -> bool {
    alerts.iter().any(|alert| alert.object == target)
}
