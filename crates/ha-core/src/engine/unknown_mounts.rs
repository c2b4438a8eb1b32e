//! Finds mounted targets that the configuration lacks, as after the restore of an old backup. The
//! manager would fence their server, and start them nowhere.

use coordinatool_base::time::Now;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::file_system::device::DetailedSurvey;
use coordinatool_ha_model::file_system::names::parse_target;
use coordinatool_ha_model::protocol::ResourceSpec;
use coordinatool_ha_model::storage;

use super::machine::Engine;
use super::parts::service_nodes::UnknownMount;

/// Returns whether a target of `ha.d` has this name, or a resource is named after it.
pub(super) fn has_target(config: &Config, name: &str) -> bool {
    let mut targets = config.file_systems.values().flat_map(|system| &system.targets);
    config.resources.contains_key(name) || targets.any(|target| target.name == name)
}

impl Engine {
    pub(super) fn mounts_read(&mut self, now: Now, host: &HostId, answer: &str) {
        let Ok(DetailedSurvey { survey, mount_options: Some(options) }) = serde_json::from_str(answer) else {
            return;
        };

        for target in survey.targets {
            let Some((Some(system), ..)) = parse_target(&target.label) else { continue };
            if has_target(&self.config, &target.label) || self.may_be_in_ha_yaml(host, &target.mountpoint) {
                continue;
            }

            // A snapshot has its own file system name, and needs no failover (`snapshot_mount_target` in
            // `lustre/utils/lsnapshot.c`).
            let options = options.get(&target.mountpoint).map_or("", String::as_str);
            if !options.split(',').any(|option| option == "rdonly_dev") {
                let mount = UnknownMount { target: target.label.clone(), host: host.clone(), since: now };
                self.nids.note_unknown_mount(system, mount);
            }
        }
    }

    /// A target in `ha.yaml` has no configured label, and its paths can be links, so it could be any mount of its hosts.
    /// Of a site's own resource agent, only the parameters are known.
    fn may_be_in_ha_yaml(&self, host: &HostId, mountpoint: &str) -> bool {
        let is_from_ha_d = |spec: &ResourceSpec| {
            let mut targets = self.config.file_systems.values().flat_map(|system| &system.targets);
            targets.any(|target| target.resource == spec.id)
        };
        self.resources.values().filter(|one| one.is_configured && one.candidates.contains_key(host)).any(
            |one| {
                let names_mountpoint = one.spec.parameters.values().any(|value| value == mountpoint);
                (storage::is_target(&one.spec) || names_mountpoint) && !is_from_ha_d(&one.spec)
            },
        )
    }
}
