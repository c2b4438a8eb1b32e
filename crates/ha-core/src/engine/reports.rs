//! The public queries of the engine.

use coordinatool_base::time::Now;
use coordinatool_ha_model::file_system::service_nodes::ServiceNodes;
use coordinatool_ha_model::file_system::status::FileSystemStatus;
use coordinatool_ha_model::file_system::{FileSystem, Target};
use coordinatool_ha_model::ids::{CommandId, HostId};
use coordinatool_ha_model::jobs::status::JobsStatus;
use coordinatool_ha_model::status::{CommandStatus, Status};

use super::machine::Engine;

impl Engine {
    /// The state of the whole cluster.
    pub fn status(&self, now: Now) -> Status {
        self.view().status(now)
    }

    /// An operator's command. Commands are kept for longer than [`Status`] lists them.
    pub fn command_status(&self, id: CommandId) -> Option<CommandStatus> {
        self.view().command_status(id)
    }

    /// A command with its jobs and their steps.
    pub fn jobs_status(&self, id: CommandId) -> Option<JobsStatus> {
        self.view().jobs_status(id)
    }

    /// A file system, of the active configuration or of one that was only read.
    pub fn file_system_status(&self, system: &FileSystem) -> FileSystemStatus {
        self.view().file_system_status(system)
    }

    /// Where a target is mounted.
    pub fn target_location(&self, target: &Target) -> Option<&HostId> {
        self.resources.running_on(&target.resource)
    }

    /// The NIDs of targets and hosts, as far as they were read.
    pub fn service_nodes(&self) -> ServiceNodes {
        self.view().service_nodes()
    }
}
