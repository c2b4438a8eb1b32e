//! Builds the status of file systems and their targets.

use coordinatool_ha_api::file_system::status::{FileSystemStatus, TargetState, TargetStatus};
use coordinatool_ha_model::file_system::{FileSystem, Target};
use coordinatool_ha_model::jobs::plan;

use super::View;

impl View<'_> {
    /// Returns the status of a file system, which need not be part of the active configuration.
    pub(crate) fn file_system_status(&self, system: &FileSystem) -> FileSystemStatus {
        FileSystemStatus {
            name: system.name.clone(),
            configured: self.config.file_systems.contains_key(&system.name),
            found: false,
            source: system.source(),
            mgs: Some(system.mgs.name.clone()),
            targets: system.targets.iter().map(|target| self.target_status(system, target)).collect(),
        }
    }

    fn target_status(&self, system: &FileSystem, target: &Target) -> TargetStatus {
        TargetStatus {
            name: target.name.clone(),
            role: target.role,
            state: self.target_state(system, target),
            location: self.resources.running_on(&target.resource).cloned(),
            hosts: target.hosts.clone(),
            resource: Some(target.resource.clone()),
            device: target.device.clone(),
            serial: target.serial.clone(),
            mountpoint: target.mountpoint.clone(),
        }
    }

    fn target_state(&self, system: &FileSystem, target: &Target) -> TargetState {
        if plan::is_new(target, self.state) {
            return TargetState::New;
        }
        if self.state.retired.contains(&target.name) {
            return TargetState::Retired;
        }
        if self.resources.running_on(&target.resource).is_some() {
            return if self.gets_no_new_objects(system, target) {
                TargetState::Retiring
            } else {
                TargetState::Running
            };
        }

        let is_stopped = self.resources.definition_of(&target.resource).is_some_and(|(_, definition)| {
            definition
                .candidates
                .iter()
                .all(|(host, observed)| self.is_down(host, observed) || observed.stopped_in_shutdown)
        });
        if is_stopped { TargetState::Stopped } else { TargetState::Unknown }
    }

    /// Returns true if the last stored change of an OST's [`plan::create_limit`] has set it to 0.
    fn gets_no_new_objects(&self, system: &FileSystem, target: &Target) -> bool {
        let parameter = plan::create_limit(target);
        let mut changes = self.state.parameters.get(&system.name).into_iter().flatten();
        let last = changes.rfind(|change| change.setting.name == parameter);
        last.is_some_and(|change| change.setting.value.as_deref() == Some("0"))
    }
}
