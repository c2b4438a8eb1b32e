//! Checks that need facts about a server: whether agents are installed, and whether something other than the
//! manager starts managed resources. The caller collects the facts, and this module evaluates them.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_alert::receiver::Parameter;
use coordinatool_ha_api::ids::{HostId, ResourceId};
use coordinatool_yaml::Problem;

use super::load::Loaded;
use super::model::{Config, Host, Resource};
use crate::storage;
use crate::storage::StorageName;

/// Queries the software installed on a machine. The default methods report no problem, for facts that the
/// caller cannot determine.
pub trait Installed {
    /// Checks the resource agent `provider/type`.
    ///
    /// # Errors
    /// Returns the reason why it cannot be run.
    fn resource_agent(&self, _kind: &str) -> Result<(), String> {
        Ok(())
    }

    /// Checks the fence agent `fence_NAME`.
    ///
    /// # Errors
    /// Returns the reason why it cannot be run.
    fn fence_agent(&self, _name: &str) -> Result<(), String> {
        Ok(())
    }

    /// Returns the name under which the kernel lists a block device when it is mounted.
    fn mounted_as(&self, _device: &str) -> Option<String> {
        None
    }

    /// Checks a file that contains a secret.
    ///
    /// # Errors
    /// Fails if the file is missing or other users can read it.
    fn secret(&self, _path: &str) -> Result<(), String> {
        Ok(())
    }
}

/// Checks that the fence agents, resource agents and secret files of a configuration are usable on the
/// machine that `installed` describes. Each unusable agent or file is reported once. The problems are sorted
/// by file and line.
pub fn check_installed(loaded: &Loaded, installed: &dyn Installed) -> Vec<Problem> {
    let mut problems = Vec::new();
    // Many hosts or resources may use the same agent or file. Report its problem only once.
    let mut reported = BTreeSet::new();

    for (id, host) in &loaded.config.hosts {
        let line = loaded.host_lines.get(id).copied().unwrap_or(0);
        for (agent_or_file, message) in fencing_problems(host, installed) {
            if reported.insert(agent_or_file) {
                let key = format!("hosts[{}]", host.position);
                problems.push(Problem { line, key, ..Problem::of_file(&loaded.file, message) });
            }
        }
    }

    for (id, resource) in &loaded.config.resources {
        for (agent_or_file, message) in resource_problems(resource, installed) {
            if reported.insert(agent_or_file) {
                problems.push(problem_of_resource(loaded, id, message));
            }
        }
    }

    problems.sort_by_key(|problem| (problem.file != loaded.file, problem.file.clone(), problem.line));
    problems
}

/// Returns each unusable fence agent and secret file of a host, with the reason.
fn fencing_problems<'a>(host: &'a Host, installed: &dyn Installed) -> Vec<(&'a str, String)> {
    let mut problems = Vec::new();
    for device in host.fencing.iter().flat_map(|level| &level.devices) {
        if let Err(message) = installed.fence_agent(&device.agent) {
            problems.push((device.agent.as_str(), message));
        }
        for parameter in device.parameters.values() {
            if let Parameter::File(file) = parameter
                && let Err(error) = installed.secret(file)
            {
                problems.push((file.as_str(), format!("{file}: {error}")));
            }
        }
    }
    problems
}

/// Checks that the resource agent of `resource` is usable, and would recognize the resource's device. Each
/// problem is a pair: the name of the resource agent or the device, and a message.
fn resource_problems<'a>(resource: &'a Resource, installed: &dyn Installed) -> Vec<(&'a str, String)> {
    let mut problems = Vec::new();
    let kind = resource.spec.kind.as_str();
    if kind != crate::process::KIND
        && let Err(message) = installed.resource_agent(kind)
    {
        problems.push((kind, message));
    }

    // `lustre_is_mounted` in lustre/conf/resource/Lustre compares device names as text, so `target` must be
    // the name that the kernel lists.
    if kind == "lustre/Lustre"
        && let Some(target) = parameter(resource, "target")
        && let Some(kernel_name) = installed.mounted_as(target)
        && kernel_name != target
    {
        let message = format!(
            "{kind} reports {target} as not mounted even when it is mounted, because the kernel lists the \
             device as {kernel_name}; use that name as `target`"
        );
        problems.push((target, message));
    }
    problems
}

fn problem_of_resource(loaded: &Loaded, id: &ResourceId, message: String) -> Problem {
    let (file, line) = loaded.place_of(id);
    Problem { line, key: format!("resource {id}"), ..Problem::of_file(file, message) }
}

/// Reports resources that are duplicates according to their agent's metadata. `unique` maps each kind to the
/// parameters that the metadata marks as unique. Resources with none of these parameters, network file
/// systems and clone instances are not compared.
pub fn check_unique(loaded: &Loaded, unique: &BTreeMap<String, Vec<String>>) -> Vec<Problem> {
    let mut by_kind_and_values: BTreeMap<(&str, Vec<&str>), Vec<&Resource>> = BTreeMap::new();
    let mut problems = Vec::new();
    for (id, resource) in &loaded.config.resources {
        let spec = &resource.spec;
        let Some(names) = unique.get(&spec.kind) else { continue };
        let values: Vec<&str> =
            names.iter().filter_map(|name| spec.parameters.get(name)).map(String::as_str).collect();

        // Network file systems and clone instances are meant to run on several hosts.
        if values.is_empty() || storage::is_remote(spec) || Resource::is_instance(spec) {
            continue;
        }

        // A host-local name refers to two devices if the resources have no host in common.
        let is_host_local = StorageName::of(spec).is_some_and(|name| name.is_host_local());
        let earlier = by_kind_and_values.entry((&spec.kind, values)).or_default();
        if let Some(other) =
            earlier.iter().find(|other| !is_host_local || loaded.config.share_a_host(resource, other))
        {
            let message = format!(
                "resource {id} duplicates {}: both have the same {}, which the resource agent marks as \
                 unique",
                other.spec.id,
                names.join(", ")
            );
            problems.push(problem_of_resource(loaded, id, message));
        }
        earlier.push(resource);
    }
    problems
}

/// Reports a configuration file that contains secrets and is accessible to group or others. `mode` is the
/// file's mode.
pub fn check_mode(loaded: &Loaded, mode: u32) -> Option<Problem> {
    let (line, key) = loaded.secrets.first()?;
    if mode & 0o077 == 0 {
        return None;
    }
    let message = format!("this secret is in a file that other users can read (mode {:04o})", mode & 0o7777);
    let hint = format!("run `chmod 600 {}`, or move the secret to a file named under `secrets`", loaded.file);
    Some(Problem { line: *line, key: key.clone(), ..Problem::of_file(&loaded.file, message) }.hint(hint))
}

/// A server's settings for mounting and importing at boot. The caller leaves a field empty if it cannot
/// determine the value.
#[derive(Debug, Clone, Copy, Default)]
pub struct HostFiles<'a> {
    /// `/etc/fstab`.
    pub fstab: &'a str,
    /// `/etc/zfs/zpool.cache`.
    pub zpool_cache: &'a [u8],
    /// `zfs-import-scan.service` is enabled, so every visible pool is imported at boot.
    pub zfs_import_scan: bool,
    /// `/etc/ldev.conf`, if `lustre.service` is enabled. That service mounts the listed targets at boot.
    pub ldev: &'a str,
    /// Output of `zpool get -H -o name,value multihost`.
    pub multihost: &'a str,
}

/// The managed storage that may run on one host. Each map's values are resource names.
#[derive(Default)]
struct Managed<'a> {
    /// Block devices and datasets.
    devices: BTreeMap<&'a str, &'a str>,
    mount_points: BTreeMap<&'a str, &'a str>,
    pools: BTreeMap<&'a str, &'a str>,
}

impl<'a> Managed<'a> {
    fn on(config: &'a Config, host: &HostId) -> Self {
        let mut managed = Self::default();
        let groups = config.groups.values().filter(|group| group.hosts().any(|candidate| candidate == host));
        for id in groups.flat_map(|group| &group.members) {
            let Some(resource) = config.resources.get(id) else { continue };
            let [device, mount_point, pool] = match resource.spec.kind.as_str() {
                "lustre/Lustre" => [Some("target"), Some("mountpoint"), None],
                "heartbeat/Filesystem" => [Some("device"), Some("directory"), None],
                "heartbeat/ZFS" => [None, None, Some("pool")],
                _ => continue,
            }
            .map(|name| parameter(resource, name?));

            managed.devices.extend(device.map(|device| (device, id.as_str())));
            managed.mount_points.extend(mount_point.map(|directory| (directory, id.as_str())));
            managed.pools.extend(pool.map(|pool| (pool, id.as_str())));
        }
        managed
    }

    /// Returns the resource that manages a device or the pool that contains it.
    fn device(&self, device: &str) -> Option<&'a str> {
        let pool = device.split('/').next().and_then(|pool| self.pools.get(pool));
        self.devices.get(device).or(pool).copied()
    }
}

/// Reports managed storage that the host mounts or imports at boot, which risks a double mount. Also reports
/// pools without multihost protection.
pub fn check_host(config: &Config, host: &HostId, files: &HostFiles<'_>) -> Vec<Problem> {
    let managed = Managed::on(config, host);
    let mut problems = check_fstab(files.fstab, &managed);
    problems.extend(check_ldev_conf(files.ldev, &managed));
    for (pool, resource) in &managed.pools {
        problems.extend(check_pool(pool, resource, files));
    }
    problems
}

/// Reports each line of `fstab` that automatically mounts a managed device, or that automatically mounts
/// anything on a managed mount point. When the host boots, the device may be in use on another host.
fn check_fstab(fstab: &str, managed: &Managed<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (number, line) in (1..).zip(fstab.lines()) {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [device, directory, _type, options, ..] = fields[..] else { continue };

        // With `x-systemd.automount`, the first access mounts the device in spite of `noauto`.
        let options: Vec<&str> = options.split(',').collect();
        let is_manual = options.contains(&"noauto") && !options.contains(&"x-systemd.automount");
        if device.starts_with('#') || is_manual {
            continue;
        }

        let by_mount_point = managed.mount_points.get(directory.trim_end_matches('/')).copied();
        if let Some(resource) = managed.device(device).or(by_mount_point) {
            let message = format!(
                "{device} is mounted at boot, but is managed as resource {resource}, which risks a double \
                 mount"
            );
            let problem = problem_at("/etc/fstab", number, device, message);
            problems.push(problem.hint("remove the line, or add the option noauto"));
        }
    }
    problems
}

fn check_ldev_conf(ldev_conf: &str, managed: &Managed<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (number, line) in (1..).zip(ldev_conf.lines()) {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [local_host, _foreign_host, _label, device, ..] = fields[..] else { continue };
        if local_host.starts_with('#') {
            continue;
        }

        let device = device.strip_prefix("zfs:").or_else(|| device.strip_prefix("md:")).unwrap_or(device);
        if let Some(resource) = managed.device(device) {
            let message = format!(
                "lustre.service mounts {device} at boot, but it is managed as resource {resource}, which \
                 risks a double mount"
            );
            let problem = problem_at("/etc/ldev.conf", number, device, message);
            problems.push(problem.hint("run `systemctl disable lustre.service`"));
        }
    }
    problems
}

/// Reports the ways in which the pool of `resource` could be imported on two hosts.
fn check_pool(pool: &str, resource: &str, files: &HostFiles<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    if is_listed_in_zpool_cache(files.zpool_cache, pool) {
        let message = format!(
            "pool {pool} is imported at boot, but is managed as resource {resource}, which risks a double \
             import"
        );
        let problem = problem_at("/etc/zfs/zpool.cache", NO_LINE, pool, message);
        problems.push(problem.hint(format!("run `zpool set cachefile=none {pool}`")));
    }

    if files.zfs_import_scan {
        let message = format!(
            "this service imports pool {pool} at boot, but the pool is managed as resource {resource}, \
             which risks a double import"
        );
        let problem = problem_at("zfs-import-scan.service", NO_LINE, pool, message);
        problems.push(problem.hint("run `systemctl disable zfs-import-scan.service`"));
    }

    for (name, multihost) in files.multihost.lines().filter_map(|line| line.split_once('\t')) {
        if name == pool && multihost.trim() == "off" {
            let message = format!("pool {pool} has no protection against a double import (multihost=off)");
            let hint = format!("give each host a hostid and run `zpool set multihost=on {pool}`");
            problems.push(problem_at("zpool", NO_LINE, pool, message).hint(hint));
        }
    }
    problems
}

/// The line of a problem that concerns a whole file or service.
const NO_LINE: usize = 0;

fn problem_at(file: &str, line: usize, key: &str, message: String) -> Problem {
    Problem { line, key: key.to_owned(), ..Problem::of_file(file, message) }
}

/// Returns whether a pool is listed in a `zpool.cache`. The file is an XDR-encoded name-value list, in which
/// a string is a 4-byte big-endian length followed by its bytes.
fn is_listed_in_zpool_cache(cache: &[u8], pool: &str) -> bool {
    let Ok(length) = u32::try_from(pool.len()) else { return false };
    let mut text = length.to_be_bytes().to_vec();
    text.extend_from_slice(pool.as_bytes());
    text.resize(text.len().next_multiple_of(4), 0);
    memchr::memmem::find(cache, &text).is_some()
}

/// Returns a path parameter without trailing slashes.
pub(super) fn parameter<'a>(resource: &'a Resource, name: &str) -> Option<&'a str> {
    let text = resource.spec.parameters.get(name)?.trim_end_matches('/');
    Some(text).filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::load;

    const CONFIG: &str = "\
hosts: [{hostname: a, fencing: [{agent: fence_ipmilan, secrets: {password: /etc/bmc}}]}, {hostname: b}, {hostname: c}]
resources:
- {name: pool, kind: heartbeat/ZFS, parameters: {pool: tank}, dependents: [ost, other]}
- {name: ost, kind: lustre/Lustre, parameters: {target: tank/ost0, mountpoint: /mnt/ost0}}
- {name: other, kind: lustre/Lustre, parameters: {target: /dev/mapper/ost1, mountpoint: /mnt/ost1/}}
resource_groups: [{root: pool, home_host: a, failover_hosts: [b]}]
";

    #[test]
    fn storage_activated_at_boot_is_reported() {
        let config = load(CONFIG, "f").expect("config").config;
        let found = |host: &str, files: HostFiles<'_>| -> Vec<String> {
            check_host(&config, &host.into(), &files).iter().map(ToString::to_string).collect()
        };
        let fstab = "\
# /dev/mapper/ost1 /mnt/ost1 lustre defaults 0 0
/dev/sda1 / ext4 defaults 0 1
/dev/mapper/ost1 /mnt/x lustre noauto 0 0
/dev/mapper/ost1 /mnt/x lustre noauto,x-systemd.automount 0 0
LABEL=ost0 /mnt/ost0 lustre _netdev 0 0
tank/home /home zfs defaults 0 0
short line
mgs@tcp:/lustre /lustre lustre defaults 0 0
";
        let files = HostFiles { fstab, ..Default::default() };
        let lines: Vec<usize> =
            check_host(&config, &"a".into(), &files).iter().map(|found| found.line).collect();
        assert_eq!(lines, [4, 5, 6]);
        assert!(found("c", files).is_empty());

        let ldev = "#local\na b OST0 zfs:tank/ost0\na b OST1 /dev/mapper/ost1\na - X /dev/sdz\n";
        assert_eq!(found("b", HostFiles { ldev, ..Default::default() }).len(), 2);

        let mut cache = b"\x01\0\0\0\0\0\0\0".to_vec();
        cache.extend_from_slice(b"\0\0\0\x05tanks\0\0\0");
        assert!(found("a", HostFiles { zpool_cache: &cache, ..Default::default() }).is_empty());
        cache.extend_from_slice(b"\0\0\0\x04tank\0\0\0\x13");
        let messages = found("a", HostFiles { zpool_cache: &cache, ..Default::default() });
        assert!(messages.len() == 1 && messages[0].contains("cachefile=none tank"), "{messages:?}");

        let files =
            HostFiles { zfs_import_scan: true, multihost: "tank\toff\nother\toff\n", ..Default::default() };
        let messages = found("a", files);
        assert!(
            messages.len() == 2
                && messages[0].contains("import-scan")
                && messages[1].contains("multihost=on"),
            "{messages:?}"
        );
        assert!(found("a", HostFiles { multihost: "tank\ton\n", ..Default::default() }).is_empty());
    }

    #[test]
    fn missing_agents_are_reported_once() {
        struct Nothing;
        impl Installed for Nothing {
            fn resource_agent(&self, kind: &str) -> Result<(), String> {
                Err(format!("{kind} is not installed"))
            }
            fn fence_agent(&self, name: &str) -> Result<(), String> {
                Err(format!("{name} is not installed"))
            }
            fn mounted_as(&self, device: &str) -> Option<String> {
                Some(device.replace("/dev/vg/", "/dev/mapper/vg-"))
            }
            fn secret(&self, _: &str) -> Result<(), String> {
                Err("no such file".to_owned())
            }
        }
        let loaded = load(&CONFIG.replace("/dev/mapper/ost1", "/dev/vg/ost1"), "f").expect("config");
        let reported: Vec<String> =
            check_installed(&loaded, &Nothing).iter().map(ToString::to_string).collect();
        let expected = [
            "f:1: hosts[0]: fence_ipmilan is not installed",
            "f:1: hosts[0]: /etc/bmc: no such file",
            "f:3: resource pool: heartbeat/ZFS is not installed",
            "f:4: resource ost: lustre/Lustre is not installed",
            "f:5: resource other: lustre/Lustre reports /dev/vg/ost1 as not mounted even when it \
                 is mounted, because the kernel lists the device as /dev/mapper/vg-ost1; use that name as \
                 `target`",
        ];
        assert_eq!(reported, expected);
    }

    #[test]
    fn equal_unique_parameters_are_duplicates() {
        let two = "hosts: [{hostname: a}]\nresources:\n- {name: r0, kind: x/y, parameters: {volume: v, options: a}}\n\
                   - {name: r1, kind: x/y, parameters: {volume: v, options: b}}\n\
                   resource_groups: [{root: r0, home_host: a}, {root: r1, home_host: a}]\n";
        let loaded = load(two, "f").expect("config");
        let unique = |names: &[&str]| {
            let names = names.iter().map(|name| (*name).to_owned()).collect();
            check_unique(&loaded, &BTreeMap::from([("x/y".to_owned(), names)]))
        };
        assert_eq!(unique(&["volume"])[0].line, 4);
        assert!(
            unique(&["volume", "options"]).is_empty()
                && unique(&["other"]).is_empty()
                && unique(&[]).is_empty()
        );
    }

    #[test]
    fn readable_file_with_secrets_is_reported() {
        let with = CONFIG.replace("secrets: {password: /etc/bmc}", "parameters: {passwd: x}");
        let loaded = load(&with, "f").expect("config");
        assert!(check_mode(&loaded, 0o100_600).is_none());
        let messages = check_mode(&loaded, 0o100_640).expect("readable").to_string();
        assert!(
            messages.starts_with("f:1: hosts[0].fencing[0].parameters.passwd: ") && messages.contains("0640"),
            "{messages}"
        );
        assert!(check_mode(&load(CONFIG, "f").expect("config"), 0o644).is_none());
    }
}
