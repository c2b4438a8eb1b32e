//! Service nodes: the hosts on which clients try to reach a target.
//!
//! Clients try only the NIDs that the target registered with the MGS (`--servicenode` or `--failnode` of
//! mkfs.lustre(8)). A target can be mounted on any other host too, but is unreachable there unless the
//! clients have `dynamic_nids` enabled (`mgc_apply_recover_logs` in `lustre/mgc/mgc_request.c`, 2.17).

use std::collections::BTreeMap;

use coordinatool_ha_api::ids::HostId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::names::contains_nid;
use super::{FileSystem, Target};
use crate::config::Config;

/// The NIDs that the manager has read from the servers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ServiceNodes {
    /// The NIDs at which clients try to reach each target.
    pub targets: BTreeMap<String, Vec<String>>,
    /// The NIDs of each host on which LNet is running.
    pub hosts: BTreeMap<HostId, Vec<String>>,
}

impl ServiceNodes {
    /// Returns the configured hosts of a target that are known not to be its service nodes.
    pub fn unreachable_hosts<'a>(
        &self,
        config: &Config,
        system: &FileSystem,
        target: &'a Target,
    ) -> Vec<&'a HostId> {
        if !config.settings.check_service_nodes || self.has_floating_nid(config, target) {
            return Vec::new();
        }
        target.hosts.iter().filter(|host| self.is_unreachable(&target.name, host, &system.nids)).collect()
    }

    /// Returns whether a host is known not to be a service node of a target. A host's `configured` NIDs
    /// count only until its real ones are known, because LNet may have chosen another interface.
    pub fn is_unreachable(
        &self,
        target: &str,
        host: &HostId,
        configured: &BTreeMap<HostId, Vec<String>>,
    ) -> bool {
        let Some(registered) = self.targets.get(target).filter(|nids| !nids.is_empty()) else { return false };
        let mut sources = self.hosts.get(host).into_iter().chain(configured.get(host));
        if let Some(own) = sources.find(|nids| !nids.is_empty()) {
            return !own.iter().any(|nid| contains_nid(registered, nid));
        }

        // The host's NIDs are unknown, for example because it is idle and has not loaded LNet yet. Even so,
        // the host is certainly not a service node if all registered NIDs belong to other hosts.
        registered
            .iter()
            .all(|nid| contains_nid(self.hosts.values().chain(configured.values()).flatten(), nid))
    }

    /// Returns whether a target has only one host, although another configured host may be one of its service nodes.
    pub fn lacks_failover_host(&self, config: &Config, target: &Target) -> bool {
        let [only] = &target.hosts[..] else { return false };
        let (Some(own), Some(registered)) = (self.hosts.get(only), self.targets.get(&target.name)) else {
            return false;
        };
        if own.is_empty() || !config.settings.check_service_nodes || self.has_floating_nid(config, target) {
            return false;
        }

        // The NIDs of a host are unknown while it is down, or has not loaded LNet.
        let may_have = |host: &HostId, nid: &str| {
            self.hosts.get(host).is_none_or(|nids| nids.is_empty() || contains_nid(nids, nid))
        };
        let mut foreign = registered.iter().filter(|nid| *nid != "0@lo" && !contains_nid(own, nid));
        foreign.any(|nid| config.hosts.keys().any(|host| may_have(host, nid)))
    }

    /// Returns whether a registered NID is a floating address that moves with the target's group. A failover
    /// host gets such an address only when the group moves to that host.
    fn has_floating_nid(&self, config: &Config, target: &Target) -> bool {
        let group =
            config.resources.get(&target.resource).and_then(|resource| config.groups.get(&resource.group));
        let members =
            group.into_iter().flat_map(|group| &group.members).filter_map(|id| config.resources.get(id));
        let Some(registered) = self.targets.get(&target.name) else { return false };
        members
            .filter_map(|member| member.spec.parameters.get("ip"))
            .any(|address| registered.iter().any(|nid| nid.split('@').next() == Some(address.as_str())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{File, load_with};

    fn unreachable(main: &str, registered: &[&str], seen: &[(&str, &str)]) -> String {
        let main = format!(
            "hosts: [{{hostname: a}}, {{hostname: b}}, {{hostname: c}}]
resource_groups: [{{root: mdt, home_host: a, failover_hosts: [b, c]}}]
resources:
- {{name: mdt, kind: lustre/Lustre, parameters: {{target: /dev/m, mountpoint: /m}}, dependents: [address]}}
- {{name: address, kind: heartbeat/IPaddr2, parameters: {{ip: 10.0.0.99}}}}
{main}"
        );
        let text =
            "name: fs\nnids: {a: [10.0.0.1@tcp]}\ntargets: [{name: MDT0000, mgs: true, resource: mdt}]";
        let files = [File { name: "fs.yaml".to_owned(), text: text.to_owned() }];
        let config = load_with(&main, "ha.yaml", &files).unwrap().config;
        let nodes = ServiceNodes {
            targets: [("fs-MDT0000".to_owned(), registered.iter().map(ToString::to_string).collect())].into(),
            hosts: seen.iter().map(|(host, nid)| ((*host).into(), vec![(*nid).to_owned()])).collect(),
        };
        let system = &config.file_systems["fs"];
        nodes.unreachable_hosts(&config, system, &system.targets[0]).into_iter().map(HostId::as_str).collect()
    }

    #[test]
    fn a_target_lacks_a_failover_host_if_a_service_node_is_left_out() {
        let (a, b, gone) = ("10.0.0.1@tcp", "10.0.0.2@tcp", "10.0.0.9@tcp");
        for (hosts, registered, seen, expected) in [
            ("a", &[a, b][..], &[a, b][..], true),
            ("a", &[a, b], &[a], true),
            ("a", &[a, b], &[], false),
            ("a", &[a], &[a, b], false),
            ("a", &[a, gone], &[a, b], false),
            ("a, b", &[a, b], &[a, b], false),
        ] {
            let text = format!(
                "name: fs\ntargets: [{{name: MDT0000, mgs: true, device: /dev/m, hosts: [{hosts}]}}]"
            );
            let files = [File { name: "fs.yaml".to_owned(), text }];
            let config =
                load_with("hosts: [{hostname: a}, {hostname: b}]", "ha.yaml", &files).unwrap().config;
            let nodes = ServiceNodes {
                targets: [("fs-MDT0000".to_owned(), registered.iter().map(ToString::to_string).collect())]
                    .into(),
                hosts: ["a", "b"]
                    .into_iter()
                    .zip(seen)
                    .map(|(host, nid)| (host.into(), vec![(*nid).to_owned()]))
                    .collect(),
            };
            let target = &config.file_systems["fs"].targets[0];
            assert_eq!(
                nodes.lacks_failover_host(&config, target),
                expected,
                "{hosts} {registered:?} {seen:?}"
            );
        }
    }

    #[test]
    fn only_hosts_that_are_known_to_lack_a_registered_nid_are_unreachable() {
        let all = [("b", "10.0.0.2@tcp"), ("c", "10.0.0.3@tcp")];
        let pair = ["10.0.0.1@tcp0", "10.0.0.3@tcp"];
        assert_eq!(unreachable("", &pair, &all), "b");
        assert_eq!(unreachable("", &pair, &[("a", "10.9.0.1@tcp")]), "a", "a lacks its configured NID");
        assert_eq!(unreachable("", &[], &all), "", "the MGS was not read yet");
        assert_eq!(unreachable("", &pair, &all[1..]), "b", "b has no LNet, but both NIDs belong to others");
        assert_eq!(unreachable("", &pair, &all[..1]), "b", "c has no LNet, and may own the second NID");
        assert_eq!(unreachable("", &["10.0.0.99@tcp"], &all), "", "the NID moves with the group");
        assert_eq!(unreachable("cluster: {check_service_nodes: false}", &pair, &all), "");
    }
}
