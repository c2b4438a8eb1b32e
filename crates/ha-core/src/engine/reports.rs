//! The public queries of the engine.

use coordinatool_base::time::Now;
use coordinatool_ha_api::detailed_status::DetailedStatus;
use coordinatool_ha_api::file_system::status::FileSystemStatus;
use coordinatool_ha_api::ids::{CommandId, HostId};
use coordinatool_ha_api::jobs::detailed_status::DetailedJobsStatus;
use coordinatool_ha_api::jobs::status::JobsStatus;
use coordinatool_ha_api::status::{CommandStatus, Status};
use coordinatool_ha_model::file_system::service_nodes::ServiceNodes;
use coordinatool_ha_model::file_system::{FileSystem, Target};

use super::machine::Engine;

impl Engine {
    /// Returns the status of the whole cluster.
    pub fn detailed_status(&self, now: Now) -> DetailedStatus {
        self.view().status(now)
    }

    /// Returns [`Self::detailed_status`] converted to [`Status`], the type that earlier releases made public.
    pub fn status(&self, now: Now) -> Status {
        self.detailed_status(now).into()
    }

    /// Returns the status of an operator command. Commands are kept for longer than [`Status`] lists them.
    pub fn command_status(&self, id: CommandId) -> Option<CommandStatus> {
        self.view().command_status(id)
    }

    /// Returns a command with its jobs and their steps.
    pub fn jobs_status(&self, id: CommandId) -> Option<JobsStatus> {
        self.view().jobs_status(id)
    }

    /// Like [`Self::jobs_status`], with the structured reason of each job that is running or has failed.
    pub fn detailed_jobs_status(&self, id: CommandId) -> Option<DetailedJobsStatus> {
        self.view().detailed_jobs_status(id, &self.event_details)
    }

    /// Returns the status of a file system, which need not be part of the active configuration.
    pub fn file_system_status(&self, system: &FileSystem) -> FileSystemStatus {
        self.view().file_system_status(system)
    }

    /// Returns the host on which a target is mounted.
    pub fn target_location(&self, target: &Target) -> Option<&HostId> {
        self.resources.running_on(&target.resource)
    }

    /// Returns the NIDs of targets and hosts that have been read so far.
    pub fn service_nodes(&self) -> ServiceNodes {
        self.view().service_nodes()
    }
}
