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

/// The fence agents that are variants of `fence_ipmilan`, each with the interface of ipmitool that it uses by
/// default (fence-agents 4.12).
pub const IPMI_AGENTS: [(&str, &str); 7] = [
    ("fence_ipmilan", "lan"),
    ("fence_ipmilanplus", "lanplus"),
    ("fence_idrac", "lan"),
    ("fence_imm", "lan"),
    ("fence_ilo3", "lanplus"),
    ("fence_ilo4", "lanplus"),
    ("fence_ilo5", "lanplus"),
];

/// The usual ports of ssh, telnet, HTTP, SNMP, HTTPS and IPMI. Any other port may lead to another device.
const USUAL_PORTS: [&str; 6] = ["22", "23", "80", "161", "443", "623"];

/// The parameters that say how to reach a device, and not which server to switch (`all_opt` in fencing.py, and
/// fence_ipmilan.py). A parameter that is not listed may select the server, as `systems_uri` does.
const ACCESS_PARAMETERS: [&str; 20] = [
    "auth",
    "cipher",
    "community",
    "delay",
    "hexadecimal_kg",
    "identity_file",
    "inet4_only",
    "inet6_only",
    "lanplus",
    "method",
    "notls",
    "power_wait",
    "privlvl",
    "quiet",
    "retry_on",
    "secure",
    "ssh",
    "sudo",
    "timeout",
    "use_sudo",
];
const ACCESS_PREFIXES: [&str; 5] = ["debug", "passw", "snmp_", "ssl", "verbose"];
const ACCESS_SUFFIXES: [&str; 2] = ["_path", "_timeout"];

/// A host, and the name that one of its fence devices has there.
type DeviceUser<'a> = (&'a HostId, &'a str);

/// Returns each shared device once, with the first two of its hosts.
pub fn shared_fence_devices(config: &Config) -> Vec<SharedFenceDevice> {
    let mut shared = Vec::new();
    for users in users_of_shared_devices(config) {
        let (host, device) = users[0];
        shared.extend(other_host(&users, host).map(|other| SharedFenceDevice::new(device, host, other)));
    }
    shared
}

/// Returns the shared devices of each host that has any. That host is their `first_host`.
pub fn shared_fence_devices_by_host(config: &Config) -> BTreeMap<HostId, Vec<SharedFenceDevice>> {
    let mut shared: BTreeMap<HostId, Vec<SharedFenceDevice>> = BTreeMap::new();
    for users in users_of_shared_devices(config) {
        for &(host, device) in &users {
            let found = other_host(&users, host).map(|other| SharedFenceDevice::new(device, host, other));
            shared.entry(host.clone()).or_default().extend(found);
        }
    }
    shared
}

fn other_host<'a>(users: &[DeviceUser<'a>], host: &HostId) -> Option<&'a HostId> {
    users.iter().map(|(other, _)| *other).find(|other| *other != host)
}

/// Returns the users of each device that two or more hosts have.
fn users_of_shared_devices(config: &Config) -> Vec<Vec<DeviceUser<'_>>> {
    let mut users_by_switch: BTreeMap<_, BTreeSet<DeviceUser<'_>>> = BTreeMap::new();
    for (id, host) in &config.hosts {
        for device in host.fencing.iter().flat_map(|level| &level.devices) {
            if selects_one_server(device) {
                users_by_switch.entry(switch_of(device)).or_default().insert((id, &device.name));
            }
        }
    }

    let all = users_by_switch.into_values().map(Vec::from_iter);
    all.filter(|users| other_host(users, users[0].0).is_some()).collect()
}

/// Returns the parameters that select a server, each in one spelling.
fn switch_of(device: &FenceDevice) -> BTreeMap<&str, String> {
    // Nothing is known about the parameters of a site's own agent.
    let is_known = is_known_agent(&device.agent);
    let mut selecting = BTreeMap::new();
    for (name, value) in &device.parameters {
        let Parameter::Plain(value) = value else { continue };
        match name.as_str() {
            "username" | "login" => None,
            name if !is_known => selecting.insert(name, value.clone()),
            "ip" | "ipaddr" => selecting.insert("ip", value.to_ascii_lowercase()),
            "plug" | "port" => selecting.insert("plug", value.clone()),
            "ipport" if USUAL_PORTS.contains(&value.as_str()) => None,
            name if is_access_parameter(name) => None,
            name => selecting.insert(name, value.clone()),
        };
    }

    // A BMC has no plugs. Without an address, the plug is the address (`port_as_ip` in fencing.py).
    if IPMI_AGENTS.iter().any(|(name, _)| *name == device.agent)
        && let Some(plug) = selecting.remove("plug")
    {
        selecting.entry("ip").or_insert(plug.to_ascii_lowercase());
    }

    // Different agents can reach one device, such as a BMC with IPMI and Redfish.
    if !is_known || !selecting.contains_key("ip") {
        selecting.insert("agent", device.agent.clone());
    }
    selecting
}

fn is_access_parameter(name: &str) -> bool {
    ACCESS_PARAMETERS.contains(&name)
        || ACCESS_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || ACCESS_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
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
            (bmc, "agent: fence_idrac, parameters: {ipaddr: BMC, ipport: '623', lanplus: true}", true),
            (bmc, "agent: fence_ipmilan, parameters: {ip: bmc, power_wait: '4', login_timeout: '9'}", true),
            (bmc, "agent: fence_ipmilan, parameters: {ip: bmc, target: '0x82'}", false),
            (outlet, "agent: fence_apc, parameters: {ipaddr: pdu, port: '1', ssh: true}", true),
            (outlet, "agent: fence_apc_snmp, parameters: {ip: pdu}, plug: '1'", true),
            (bmc, "agent: fence_redfish, parameters: {ip: bmc, ipport: '443'}", true),
            (
                "agent: fence_own, plug: '1', parameters: {tty_path: a}",
                "agent: fence_own, plug: '1', parameters: {tty_path: b}",
                false,
            ),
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
