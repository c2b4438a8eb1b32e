//! Builds the status of file systems and their targets.

use coordinatool_ha_model::file_system::status::{FileSystemStatus, TargetState, TargetStatus};
use coordinatool_ha_model::file_system::{FileSystem, Target};
use coordinatool_ha_model::jobs::plan;

use super::View;

impl View<'_> {
    /// Returns the status of a file system, which need not be part of the active configuration.
    pub fn file_system_status(&self, system: &FileSystem) -> FileSystemStatus {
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
        let location = self.resources.running_on(&target.resource).cloned();
        let mut changes = self.state.parameters.get(&system.name).into_iter().flatten();
        let limit = changes.rfind(|change| change.setting.name == plan::create_limit(target));
        let is_stopped = self.resources.definition_of(&target.resource).is_some_and(|(_, definition)| {
            definition.on.iter().all(|(host, known)| self.is_down(host, known) || known.left_stopped)
        });
        let state = match location {
            _ if plan::is_new(target, self.state) => TargetState::New,
            _ if self.state.retired.contains(&target.name) => TargetState::Retired,
            Some(_) if limit.is_some_and(|change| change.setting.value.as_deref() == Some("0")) => {
                TargetState::Retiring
            }
            Some(_) => TargetState::Running,
            None if is_stopped => TargetState::Stopped,
            None => TargetState::Unknown,
        };
        TargetStatus {
            name: target.name.clone(),
            role: target.role,
            state,
            location,
            hosts: target.hosts.clone(),
            resource: Some(target.resource.clone()),
            device: target.device.clone(),
            serial: target.serial.clone(),
            mountpoint: target.mountpoint.clone(),
        }
    }
}
