//! File systems as they are now.

use super::machine::Engine;
use crate::ha::file_system::status::{FileSystemStatus, TargetState, TargetStatus};
use crate::ha::file_system::{FileSystem, Target};
use crate::ha::ids::HostId;

impl Engine {
    /// A file system, of the configuration in force or of one that was only read.
    pub fn file_system_status(&self, system: &FileSystem) -> FileSystemStatus {
        FileSystemStatus {
            name: system.name.clone(),
            configured: self.config.file_systems.contains_key(&system.name),
            source: system.source(),
            mgs: Some(system.mgs.name.clone()),
            targets: system.targets.iter().map(|target| self.target_status(target)).collect(),
        }
    }

    /// Where a target is mounted.
    pub fn target_location(&self, target: &Target) -> Option<&HostId> {
        let (_, subject) = self.subject_of(&target.resource)?;
        subject.on.iter().find(|(_, known)| known.is_running() && !known.is_changing()).map(|(host, _)| host)
    }

    fn target_status(&self, target: &Target) -> TargetStatus {
        let location = self.target_location(target).cloned();
        let state = if location.is_some() { TargetState::Running } else { TargetState::Unknown };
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
