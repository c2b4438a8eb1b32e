//! Parses the fencing configuration of a host.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_alert::receiver::{Parameter, Secret};
use coordinatool_yaml::{Field, Location, Node, Reader, sanitized};

use super::keys;
use super::model::{FenceDevice, FenceLevel};
use super::secrets::is_secret;

/// The same default as in Pacemaker.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// The same default as in Pacemaker.
const DEFAULT_ATTEMPTS: u32 = 2;
const MAX_LEVELS: usize = 8;
const MAX_DEVICES: usize = 16;

/// The agents that HALO's `fence_agent` names without the prefix `fence_`.
const HALO_AGENTS: [&str; 2] = ["powerman", "redfish"];

/// Agents of the fence-agents project that are relevant for servers. Other names only cause a warning,
/// because a site may have its own agents.
const KNOWN_AGENTS: &[&str] = &[
    "fence_alom",
    "fence_amt",
    "fence_amt_ws",
    "fence_apc",
    "fence_apc_snmp",
    "fence_bladecenter",
    "fence_brocade",
    "fence_cdu",
    "fence_cisco_mds",
    "fence_cisco_ucs",
    "fence_compute",
    "fence_crosslink",
    "fence_cyberpower_ssh",
    "fence_docker",
    "fence_drac",
    "fence_drac5",
    "fence_dummy",
    "fence_eaton_snmp",
    "fence_eaton_ssh",
    "fence_emerson",
    "fence_eps",
    "fence_gce",
    "fence_hds_cb",
    "fence_heuristics_ping",
    "fence_hpblade",
    "fence_ibmblade",
    "fence_ibmz",
    "fence_idrac",
    "fence_ifmib",
    "fence_ilo",
    "fence_ilo2",
    "fence_ilo3",
    "fence_ilo3_ssh",
    "fence_ilo4",
    "fence_ilo4_ssh",
    "fence_ilo5",
    "fence_ilo5_ssh",
    "fence_ilo_moonshot",
    "fence_ilo_mp",
    "fence_ilo_ssh",
    "fence_imm",
    "fence_intelmodular",
    "fence_ipdu",
    "fence_ipmilan",
    "fence_ipmilanplus",
    "fence_ironic",
    "fence_kdump",
    "fence_kubevirt",
    "fence_ldom",
    "fence_lindypdu",
    "fence_lpar",
    "fence_mpath",
    "fence_netio",
    "fence_openstack",
    "fence_powerman",
    "fence_pve",
    "fence_raritan",
    "fence_raritan_px3",
    "fence_rcd_serial",
    "fence_redfish",
    "fence_rhevm",
    "fence_rsa",
    "fence_rsb",
    "fence_sanbox2",
    "fence_sbd",
    "fence_scsi",
    "fence_skalar",
    "fence_test",
    "fence_tripplite_snmp",
    "fence_vbox",
    "fence_virsh",
    "fence_virt",
    "fence_vmware",
    "fence_vmware_rest",
    "fence_vmware_soap",
    "fence_wti",
    "fence_xenapi",
    "fence_xvm",
    "fence_zvmip",
];

/// Agents that have no `status` action and so cannot prove that a host is off (metadata of fence-agents
/// 4.12). `fence_kdump` waits for a message from the crash kernel, `fence_heuristics_ping` pings other hosts,
/// and `fence_rcd_serial` can only reset.
const AGENTS_WITHOUT_STATUS: [&str; 3] = ["fence_kdump", "fence_heuristics_ping", "fence_rcd_serial"];

/// Agents that do not switch a server's power, each with a warning about the consequence. Most of them mark
/// their `on` action as `automatic`.
pub(super) const AGENT_WARNINGS: &[(&str, &str)] = &[
    ("fence_ifmib", CUTS_PORT),
    ("fence_brocade", CUTS_PORT),
    ("fence_cisco_mds", CUTS_PORT),
    ("fence_sanbox2", CUTS_PORT),
    ("fence_scsi", TAKES_RESERVATION),
    ("fence_mpath", TAKES_RESERVATION),
    ("fence_rcd_serial", "can only reset a server, which does not prove that it is off"),
];
const CUTS_PORT: &str = "disables a switch port instead of the power. This is safe only if the server has \
     no other path to the storage. Reboot a fenced server before it runs resources again";
const TAKES_RESERVATION: &str = "fences by revoking disk reservations. Only the fenced server itself can \
     unfence, and the manager does not support that, so no resource will be started on this host";

/// Returns whether a fence agent is unable to report that a server is off.
pub(super) fn has_no_status_action(agent: &str) -> bool {
    AGENTS_WITHOUT_STATUS.contains(&agent)
}

/// Returns whether an agent belongs to the fence-agents project.
pub(super) fn is_known_agent(agent: &str) -> bool {
    KNOWN_AGENTS.contains(&agent)
}

/// The fencing configuration of a host.
#[derive(Default)]
pub(super) struct HostFencing {
    pub levels: Vec<FenceLevel>,
    /// HALO's test agent `fence_test` replaces the name of the host with its parameter `target`.
    pub host_name_override: Option<String>,
}

/// Parses how the host `name` is fenced: with the levels in `fencing`, or with HALO's keys `fence_agent` and
/// `fence_parameters`, which describe a single device.
pub(super) fn of_host(reader: &mut Reader, host: &Field<'_>, name: &str) -> HostFencing {
    let agent = host.get("fence_agent");
    let parameters = host.get("fence_parameters");
    if agent.node.is_none() {
        if parameters.node.is_some() {
            let message = "`fence_parameters` is ignored because the host has no `fence_agent`";
            reader.warn(&parameters.at, message);
        }
        return HostFencing { levels: levels(reader, &host.get("fencing")), host_name_override: None };
    }

    if host.has("fencing") {
        let hint = "move the `fence_agent` device to the start of `fencing`".to_owned();
        reader.error_with_hint(&agent.at, "`fence_agent` and `fencing` cannot be used together", hint);
        return HostFencing::default();
    }

    halo_fencing(reader, &agent, &parameters, name).unwrap_or_default()
}

/// Parses HALO's `fence_agent` and `fence_parameters` as one level with one device. In addition to HALO's
/// values, any fence agent's name is accepted.
fn halo_fencing(
    reader: &mut Reader,
    agent_field: &Field<'_>,
    parameters_field: &Field<'_>,
    host: &str,
) -> Option<HostFencing> {
    let given = reader.string_map(parameters_field);
    let agent = reader.text(agent_field)?;

    // HALO passes some parameters to its agents by itself, and requires others from the file.
    let (implied, required): (&[(&str, &str)], &[&str]) = match agent {
        "powerman" => (&[("ipaddr", "localhost"), ("plug", host)], &[]),
        "redfish" => (&[("ipaddr", host), ("ssl-insecure", "true")], &["username", "password"]),
        "fence_test" => (&[], &["target", "test_id"]),
        _ => (&[], &[]),
    };
    for key in required.iter().filter(|key| !given.contains_key(**key)) {
        let at = parameters_field.at.reported_at(agent_field.at.place);
        reader.error(&at, format!("fence agent {agent} requires the parameter {key}"));
    }

    let program = if HALO_AGENTS.contains(&agent) {
        format!("fence_{agent}")
    } else {
        validate_agent_name(reader, agent, &agent_field.at, &HALO_AGENTS)?
    };

    // In HALO's tests, `target` is the name by which groups refer to the host.
    let host_name_override = match given.get("target") {
        Some((_, target)) if agent == "fence_test" => Some(target.clone()),
        _ => None,
    };

    // A parameter in the file overrides an implied one.
    let mut parameters = BTreeMap::new();
    for (name, value) in implied {
        parameters.insert((*name).to_owned(), Parameter::Plain((*value).to_owned()));
    }
    for (name, (at, text)) in given {
        add_parameter(reader, &mut parameters, name, at, text);
    }

    let devices = vec![Arc::new(device_with_default_timing(program, parameters))];
    Some(HostFencing { levels: vec![FenceLevel { devices }], host_name_override })
}

/// Validates the name of a fence agent and returns the program to run. `short_names` are the agents that
/// this key also accepts without the prefix `fence_`.
fn validate_agent_name(
    reader: &mut Reader,
    agent: &str,
    at: &Location,
    short_names: &[&str],
) -> Option<String> {
    if is_known_agent(agent) {
        return Some(agent.to_owned());
    }
    let suggestion = suggest_agent(reader, agent, short_names);

    // An unknown `fence_NAME` causes only a warning, because a site may have its own fence agents.
    let is_file_name = agent.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if agent.starts_with("fence_") && is_file_name {
        let message = format!("{} is not a known agent of the fence-agents project", sanitized(agent));
        reader.warn_with_hint(at, message, suggestion);
        return Some(agent.to_owned());
    }

    let hint = suggestion.as_deref().unwrap_or("fence agent names have the form fence_NAME");
    reader.reject_with_hint(at, format!("unknown fence agent {:?}", sanitized(agent)), Some(hint))
}

fn suggest_agent(reader: &mut Reader, agent: &str, short_names: &[&str]) -> Option<String> {
    // Compare names without the common `fence_` prefix, which would make all of them look similar.
    let known = KNOWN_AGENTS.iter().map(|name| name.trim_start_matches("fence_"));
    let nearest = reader.nearest(agent.strip_prefix("fence_").unwrap_or(agent), known)?;

    let prefix = if short_names.contains(&nearest) && !agent.starts_with("fence_") { "" } else { "fence_" };
    Some(format!("did you mean {prefix}{nearest}?"))
}

/// Validates and adds a parameter. It is stored as a secret if [`is_secret`] matches its name.
fn add_parameter(
    reader: &mut Reader,
    all: &mut BTreeMap<String, Parameter>,
    name: String,
    at: Location,
    text: String,
) {
    if !is_parameter(&name) {
        reader.error(&at, "invalid parameter name: use only letters, digits, _ and -");
    } else if matches!(name.as_str(), "action" | "nodename") {
        reader.error(&at, format!("the parameter {name} is set by the manager and cannot be configured"));
    } else if text.contains(['\n', '\r', '\0']) {
        reader.error(&at, "a parameter value cannot contain line breaks or null bytes");
    } else if is_secret(&name) {
        reader.inline_secrets.push(at);
        all.insert(name, Parameter::Secret(Secret(text)));
    } else {
        all.insert(name, Parameter::Plain(text));
    }
}

fn is_parameter(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-')
}

/// Parses `fencing`: a list of levels, each of which is a device or a list of devices.
fn levels(reader: &mut Reader, fencing: &Field<'_>) -> Vec<FenceLevel> {
    let items = reader.list(fencing).unwrap_or_default();
    if items.len() > MAX_LEVELS {
        reader.error(&fencing.at, format!("a host can have at most {MAX_LEVELS} fencing levels"));
    }
    items.into_iter().take(MAX_LEVELS).filter_map(|item| level(reader, item)).collect()
}

fn level(reader: &mut Reader, level: Field<'_>) -> Option<FenceLevel> {
    let items = match level.node.and_then(Node::items).map(<[_]>::len) {
        None => vec![level],
        Some(1..=MAX_DEVICES) => reader.list(&level)?,
        Some(_) => {
            return reader.reject(&level.at, format!("a fencing level must have 1 to {MAX_DEVICES} devices"));
        }
    };

    let mut devices = Vec::new();
    for item in items {
        let at = item.at.clone();
        let Some(device) = read_device(reader, item).map(Arc::new) else { continue };
        if devices.contains(&device) {
            reader.error(&at, "this device is already in the same fencing level");
        }
        devices.push(device);
    }
    if devices.is_empty() { None } else { Some(FenceLevel { devices }) }
}

/// Parses one fence device. Returns `None` if the item is not a mapping or has no valid agent. Other invalid
/// values are reported, and are left out or get their defaults.
fn read_device(reader: &mut Reader, item: Field<'_>) -> Option<FenceDevice> {
    let fields = reader.mapping_with_keys(item, &keys::FENCE_DEVICE.names())?;
    let agent = fields.get("agent");
    let agent =
        reader.required_name(&agent).and_then(|name| validate_agent_name(reader, name, &agent.at, &[]));

    // Three keys contribute parameters: `parameters`, `plug` and `secrets`.
    let mut parameters = BTreeMap::new();
    for (name, (at, text)) in reader.string_map(&fields.get("parameters")) {
        add_parameter(reader, &mut parameters, name, at, text);
    }
    let plug = fields.get("plug");
    if let Some(text) = reader.text(&plug) {
        if parameters.contains_key("plug") {
            reader.error(&plug.at, "`plug` is already set in `parameters`");
        }
        add_parameter(reader, &mut parameters, "plug".to_owned(), plug.at, text.to_owned());
    }
    add_secret_files(reader, &fields.get("secrets"), &mut parameters);

    // These keys are read even if the agent is invalid, so that all errors are reported together.
    let timeout =
        reader.duration(&fields.get("timeout"), Duration::from_millis(100)).unwrap_or(DEFAULT_TIMEOUT);
    let delay = reader.duration(&fields.get("delay"), Duration::ZERO).unwrap_or_default();
    let attempts = reader.integer(&fields.get("attempts"), 1..=100).unwrap_or(DEFAULT_ATTEMPTS);
    Some(FenceDevice { timeout, delay, attempts, ..device_with_default_timing(agent?, parameters) })
}

fn device_with_default_timing(agent: String, parameters: BTreeMap<String, Parameter>) -> FenceDevice {
    let name = device_name(&agent, &parameters);
    FenceDevice {
        name,
        agent,
        parameters,
        timeout: DEFAULT_TIMEOUT,
        delay: Duration::ZERO,
        attempts: DEFAULT_ATTEMPTS,
    }
}

/// Parses `secrets`: parameters whose values are read from files at each call.
fn add_secret_files(reader: &mut Reader, secrets: &Field<'_>, parameters: &mut BTreeMap<String, Parameter>) {
    for (name, (at, file)) in reader.string_map(secrets) {
        if !is_parameter(&name) {
            reader.error(&at, "invalid parameter name: use only letters, digits, _ and -");
        } else if !file.starts_with('/') || file.contains('\0') {
            let hint =
                "put the secret in a file and give its path here; you can also write the secret itself \
                 under `parameters`, which is less safe"
                    .to_owned();
            reader.error_with_hint(&at, "expected the absolute path of a file", hint);
        } else {
            match parameters.entry(name) {
                Entry::Occupied(entry) => {
                    reader.error(&at, format!("`{}` is already set in `parameters`", entry.key()))
                }
                Entry::Vacant(entry) => drop(entry.insert(Parameter::File(file))),
            }
        }
    }
}

/// Builds a device's display name, such as `fence_ipmilan(oss1-bmc)` or `fence_powerman(localhost, oss1)`.
fn device_name(agent: &str, parameters: &BTreeMap<String, Parameter>) -> String {
    let address = first_plain_value(parameters, &["ip", "ipaddr"]);
    let plug = first_plain_value(parameters, &["plug", "port", "target"]);
    let parts: Vec<&str> = address.into_iter().chain(plug).collect();
    if parts.is_empty() { agent.to_owned() } else { format!("{agent}({})", parts.join(", ")) }
}

fn first_plain_value<'a>(parameters: &'a BTreeMap<String, Parameter>, names: &[&str]) -> Option<&'a str> {
    names.iter().find_map(|name| match parameters.get(*name) {
        Some(Parameter::Plain(text)) => Some(text.as_str()),
        _ => None,
    })
}
