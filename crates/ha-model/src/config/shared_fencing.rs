//! Finds fence devices that several hosts have in common, although each can switch only one server.
//!
//! Such a device is usually a copied entry. Fencing one of its hosts then powers off another server, and
//! reports the first as off while it may still have its targets mounted. The manager therefore does
//! not use the device.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use coordinatool_alert::receiver::Parameter;
use coordinatool_ha_api::ids::HostId;

use super::fencing::{has_no_status_action, is_known_agent};
use super::model::{Config, FenceDevice};

/// A fence device that would act on the same server for two hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedFenceDevice {
    /// The display name of the device.
    pub device: String,
    pub first_host: HostId,
    pub second_host: HostId,
}

impl SharedFenceDevice {
    fn new(device: &str, first_host: &HostId, second_host: &HostId) -> Self {
        Self { device: device.to_owned(), first_host: first_host.clone(), second_host: second_host.clone() }
    }
}

impl fmt::Display for SharedFenceDevice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { device, first_host, second_host } = self;
        write!(
            f,
            "{first_host} and {second_host} have the same fence device {device}, so fencing one of them can \
             power off the other"
        )
    }
}

/// Returns each shared device once, with the first two of its hosts.
pub fn shared_fence_devices(config: &Config) -> Vec<SharedFenceDevice> {
    let mut shared = Vec::new();
    for (device, hosts) in hosts_of_shared_devices(config) {
        shared.push(SharedFenceDevice::new(device, hosts[0], hosts[1]));
    }
    shared
}

/// Returns the shared devices of each host that has any. That host is their `first_host`.
pub fn shared_fence_devices_by_host(config: &Config) -> BTreeMap<HostId, Vec<SharedFenceDevice>> {
    let mut shared: BTreeMap<HostId, Vec<SharedFenceDevice>> = BTreeMap::new();
    for (device, hosts) in hosts_of_shared_devices(config) {
        for &host in &hosts {
            let other = if host == hosts[0] { hosts[1] } else { hosts[0] };
            shared.entry(host.clone()).or_default().push(SharedFenceDevice::new(device, host, other));
        }
    }
    shared
}

/// Returns the name of each shared device, with its two or more hosts.
fn hosts_of_shared_devices(config: &Config) -> Vec<(&str, Vec<&HostId>)> {
    let mut hosts_by_device: BTreeMap<_, BTreeSet<&HostId>> = BTreeMap::new();
    for (id, host) in &config.hosts {
        for device in host.fencing.iter().flat_map(|level| &level.devices) {
            if selects_one_server(device) {
                hosts_by_device.entry((&device.name, selecting_parameters(device))).or_default().insert(id);
            }
        }
    }

    let shared = hosts_by_device.into_iter().filter(|(_, hosts)| hosts.len() > 1);
    shared.map(|((device, _), hosts)| (device.as_str(), Vec::from_iter(hosts))).collect()
}

/// Returns the parameters without the credentials, which can differ for the same server.
fn selecting_parameters(device: &FenceDevice) -> Vec<(&String, &Parameter)> {
    let mut parameters = Vec::from_iter(&device.parameters);
    parameters.retain(|(name, value)| {
        matches!(value, Parameter::Plain(_)) && !matches!(name.as_str(), "username" | "login")
    });
    parameters
}

/// Returns whether the parameters alone determine the server, whichever host the manager names.
///
/// The agents of the fence-agents project that connect to an address ignore `nodename` (`process_input` in
/// fencing.py, version 4.12). A site's own agent may use it.
fn selects_one_server(device: &FenceDevice) -> bool {
    let has = |name: &str| device.parameters.contains_key(name);
    if has_no_status_action(&device.agent) {
        return false;
    }
    has("plug") || (is_known_agent(&device.agent) && (has("port") || has("ip") || has("ipaddr")))
}

#[cfg(test)]
mod tests {
    use crate::config::load;

    #[test]
    fn a_device_that_selects_one_server_must_not_be_shared() {
        let bmc = "agent: fence_ipmilan, parameters: {ip: bmc}";
        let outlet = "agent: fence_apc, parameters: {ip: pdu}, plug: '1'";
        for (one, other, is_shared) in [
            (bmc, bmc, true),
            (bmc, "agent: fence_ipmilan, parameters: {ip: bmc}, timeout: 5s", true),
            (bmc, "agent: fence_ipmilan, parameters: {ip: bmc, ipport: '624'}", false),
            (bmc, "agent: fence_ipmilan, parameters: {ip: bmc}, secrets: {password: /b}", true),
            (outlet, outlet, true),
            (outlet, "agent: fence_apc, parameters: {ip: pdu}, plug: '2'", false),
            ("agent: fence_sbd", "agent: fence_sbd", false),
            ("agent: fence_own, parameters: {ip: x}", "agent: fence_own, parameters: {ip: x}", false),
        ] {
            let text = format!(
                "hosts: [{{hostname: a, fencing: [{{{one}}}]}}, {{hostname: b, fencing: [{{{other}}}]}}]\n\
                 resources: []\nresource_groups: []\n"
            );
            let warnings = load(&text, "ha.yaml").unwrap().warnings;
            let is_reported = warnings.iter().any(|warning| warning.message.contains("same fence device"));
            assert_eq!(is_reported, is_shared, "{text}");
        }
    }
}
