//! Old method names that earlier releases have published. They are in this crate because Rust requires an
//! inherent method to be in the crate of its type. Each method only forwards to its replacement.

use coordinatool_ha_api::file_system::device::Survey;
use coordinatool_ha_api::file_system::status::FileSystemStatus;
use coordinatool_ha_api::ids::HostId;

use crate::config::Resource;
use crate::file_system::parameters::Parameters;
use crate::file_system::parameters::logs::Logs;
use crate::file_system::site::{Mount, Site};

impl<'a> Site<'a> {
    pub fn answers(self) -> impl Iterator<Item = (&'a HostId, &'a Survey)> {
        self.responding_hosts()
    }

    pub fn silences(self) -> Vec<String> {
        self.unresponsive_host_warnings()
    }

    pub fn targets(self, system: &str) -> Vec<Mount<'a>> {
        self.mounted_targets(system)
    }

    pub fn owner(self, mgs: &Mount<'_>) -> Option<&'a str> {
        self.owner_of_mgs(mgs)
    }

    pub fn resource(self, mount: &Mount<'_>) -> Option<&'a Resource> {
        self.configured_resource(mount)
    }

    pub fn hosts(self, mount: &Mount<'_>) -> Vec<HostId> {
        self.possible_hosts(mount)
    }

    pub fn others(self, mount: &Mount<'_>) -> Vec<(&'a HostId, Vec<&'a str>)> {
        self.other_hosts_with_device(mount)
    }

    pub fn complete(self, known: Vec<FileSystemStatus>) -> Vec<FileSystemStatus> {
        self.add_unconfigured_mounts(known)
    }
}

impl Parameters {
    pub fn question(names: &[String]) -> Option<Vec<String>> {
        Self::get_param_arguments(names)
    }

    pub fn answered(&mut self, host: &HostId, names: &[String], printed: &str) {
        self.add_live_values(host, names, printed);
    }

    pub fn knows(&self, name: &str) -> Result<(), Vec<String>> {
        self.check_exists(name)
    }
}

impl Logs {
    pub fn pass_over_retired(&mut self, target: &str) {
        self.hide_retired_target(target);
    }
}
