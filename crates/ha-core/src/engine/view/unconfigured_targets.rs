//! Alerts for targets that exist, but that the configuration lacks. Nothing would fail them over.

use coordinatool_ha_api::alert::DetailedAlert;
use coordinatool_ha_api::status::AlertKind;
use coordinatool_ha_model::storage;

use super::View;
use super::service_nodes::abbreviated;
use crate::engine::parts::service_nodes::UnknownMount;
use crate::engine::unknown_mounts::has_target;

impl View<'_> {
    /// Several sources can show the same target, so each skips those that are already reported.
    pub(super) fn unconfigured_target_alerts(&self) -> Vec<DetailedAlert> {
        if !self.may_act() {
            return Vec::new();
        }

        let mut alerts = self.removed_mount_alerts();
        alerts.extend(self.dropped_target_alert(&alerts));
        for system in self.config.file_systems.keys() {
            alerts.extend(self.omitted_target_alert(system, &alerts));
        }
        for (system, mount) in self.nids.unknown_mounts() {
            if !is_reported(&mount.target, &alerts) {
                alerts.push(unknown_mount_alert(system, mount));
            }
        }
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
            if !is_configured {
                let text = format!(
                    "{name} is mounted on {host}, but is no longer configured, and will not be restarted or failed over"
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
        let unmounted: Vec<_> =
            self.dropped_targets().filter(|name| !is_reported(name.as_str(), reported)).collect();
        let first = unmounted.first()?;

        let text = format!(
            "the configuration has lost {} of the earlier targets, such as {first}, so they are not started; put \
             them back, or confirm the change with `ctool ha reload`",
            unmounted.len()
        );
        let since = self.leadership.started_at_wall();
        Some(DetailedAlert::new(AlertKind::TargetNotInService, first.as_str(), text, since))
    }

    /// Returns a warning if the MGS lists targets that the configuration lacks. The manager's state may never have had
    /// them, for example if it comes from an old backup.
    fn omitted_target_alert(&self, system: &str, reported: &[DetailedAlert]) -> Option<DetailedAlert> {
        let is_covered = |target: &str| has_target(self.config, target) || is_reported(target, reported);
        let omitted: Vec<_> =
            self.nids.unconfigured(system).filter(|(target, _)| !is_covered(target)).collect();
        let (first, since) = omitted.first()?;

        let names: Vec<_> = omitted.iter().map(|(target, _)| target.as_str()).collect();
        let text = format!(
            "the MGS lists targets that ha.d lacks, so they are not started or failed over: {}; add them and reload, \
             or deactivate a retired OST with `lctl conf_param TARGET.osc.active=0`",
            abbreviated(&names)
        );
        Some(DetailedAlert::new(AlertKind::TargetNotInService, first.as_str(), text, since.wall.0))
    }
}

fn unknown_mount_alert(system: &str, mount: &UnknownMount) -> DetailedAlert {
    let text = format!(
        "the target was found mounted on {}, but ha.d lacks it, so it is not started or failed over; add or \
         unmount it and reload, or add a whole file system with `ctool fs import {system}`",
        mount.host
    );
    DetailedAlert::new(AlertKind::TargetNotInService, &mount.target, text, mount.since.wall.0)
}

fn is_reported(target: &str, alerts: &[DetailedAlert]) -> bool {
    alerts.iter().any(|alert| alert.object == target)
}
