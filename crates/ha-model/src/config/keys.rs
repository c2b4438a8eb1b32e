//! All configuration keys. Keys marked "As in HALO" come from HALO (commit a0fa0b9) and have the same
//! meaning.
//!
//! Durations are written as `500ms`, `30s`, `2m`, `1h` or `1d`; a plain number means seconds. Keys that start
//! with `x-` are ignored everywhere. Use them to define YAML anchors for aliases.

/// One YAML mapping in the configuration.
#[derive(Debug, PartialEq, Eq)]
pub struct Section {
    /// The path of the mapping, with `[]` for any list element.
    pub path: &'static str,
    /// The mapping's keys and their descriptions.
    pub keys: &'static [(&'static str, &'static str)],
}

impl Section {
    pub(super) fn names(&self) -> Vec<&'static str> {
        self.keys.iter().map(|(name, _)| *name).collect()
    }
}

/// All sections.
pub const SECTIONS: &[&Section] = &[
    &TOP,
    &CLUSTER,
    &MONITORS,
    &FENCE_ATTEMPTS,
    &HOST,
    &FENCE_DEVICE,
    &RESOURCE,
    &OPERATIONS,
    &OPERATION,
    &MONITOR,
    &FAILURES,
    &GROUP,
    &PROCESS,
    &CLONE,
    &FILE_SYSTEM,
    &TARGET,
    &ZPOOL,
    &VDEV,
    &VDEV_DISK,
    &NOTIFY,
];

/// The top level of the file.
pub const TOP: Section = Section {
    path: "",
    keys: &[
        ("hosts", "As in HALO: List of servers."),
        ("resources", "As in HALO: List of resources."),
        ("resource_groups", "As in HALO: List of groups."),
        ("clones", "List of resources that run on several hosts at the same time."),
        ("file_systems", "List of Lustre file systems, each in the format of a file in `ha.d`."),
        ("cluster", "Cluster-wide settings."),
        ("notify", "Receivers of notifications about alerts, failovers and fencing."),
    ],
};

/// Cluster-wide settings.
pub const CLUSTER: Section = Section {
    path: "cluster",
    keys: &[
        (
            "name",
            "Name of the cluster. Agents that belong to another cluster reject the manager. Default: \
             lustre.",
        ),
        (
            "manage",
            "Whether the manager starts and stops resources and fences hosts. Default: the command-line \
             option, otherwise observe only.",
        ),
        ("heartbeat_interval", "How often agents send a heartbeat. Default: 1s."),
        ("detection_time", "Time without heartbeats after which a host is considered lost. Default: 8s."),
        (
            "fresh_time",
            "Each start request names the last heartbeat that the manager has received from the agent. The \
             agent rejects the request if that heartbeat is older than this. Default: 4s.",
        ),
        (
            "agent_grace",
            "How long a host's agent may be down, while its kernel still responds, before the host is \
             considered lost. Default: 30s.",
        ),
        ("startup_fencing", "Fence lost hosts that this manager has never seen alive. Default: false."),
        (
            "fence_attempts",
            "Limit on automatic fencing per host: either `once`, or a mapping with `count` and `window`. \
             With `once` (HALO's rule and the default), a host is not fenced again until you run `ctool ha \
             reset`.",
        ),
        ("power_on_after_fence", "Power a fenced host on again. Default: false."),
        ("fence_monitor_interval", "How often fence devices are checked; 0 disables the check. Default: 5m."),
        (
            "monitor_interval",
            "Monitor interval for resources whose configuration and resource agent specify none. Default: \
             5s.",
        ),
        ("monitor", "Monitor settings for all resources."),
        (
            "shutdown_wait",
            "When a server shuts down or reboots, its groups wait this long for the server to return before \
             they start on another host. Default: 0.",
        ),
        (
            "lustre_order",
            "Start Lustre targets in this order: MGS, MDT0000, other MDTs, OSTs. Default: true.",
        ),
        (
            "check_service_nodes",
            "Start a target only on its service nodes, as registered with the MGS. Default: true.",
        ),
        (
            "failback_after",
            "With `auto_failback`, how long the home host must be healthy before a group returns to it. \
             Default: 10m.",
        ),
        (
            "leave_after",
            "How long a clone in a group's `prefers` list must be down on a host before the group moves away \
             from that host. Default: 30s.",
        ),
        (
            "unfinished_limit",
            "A host is fenced if an operation on it is still running this long after its timeout. Default: \
             1m.",
        ),
        (
            "proof_age",
            "Before the manager starts a resource, it needs proof that each other host is off or has the \
             resource stopped. This is the maximum age of that proof. Default: 5s.",
        ),
        (
            "blast_radius",
            "No host is fenced automatically if more than this percentage of the hosts is lost at the same \
             time. Default: 25.",
        ),
        (
            "web",
            "Highest role that the manager's API grants to the web UI: `viewer`, `operator` or `admin` \
             (aliases: `read`, `operate`, `administer`). Default: viewer.",
        ),
        ("barred", "Names of certificates that the API rejects."),
        (
            "etcd",
            "List of etcd members, as `https://HOST:PORT`. Any number of managers can share their \
             state there.",
        ),
        (
            "etcd_certificate",
            "Path of the managers' NAME.crt for etcd. NAME.key and ca.crt must be in the same directory.",
        ),
        ("etcd_user", "The managers' user name, if etcd has authentication enabled."),
        ("etcd_password_file", "Path of the file with the password of `etcd_user`. Only root may read it."),
        ("etcd_lease", "Time after which a standby takes over from an unresponsive leader. Default: 5s."),
    ],
};

/// Monitor settings for all resources.
pub const MONITORS: Section = Section {
    path: "cluster.monitor",
    keys: &[(
        "failures",
        "Number of consecutive failed monitors after which a running resource is stopped. Default: 2.",
    )],
};

/// The mapping form of `cluster.fence_attempts`.
pub const FENCE_ATTEMPTS: Section = Section {
    path: "cluster.fence_attempts",
    keys: &[
        ("count", "Maximum number of automatic fencings within `window`."),
        ("window", "The period to which `count` applies."),
    ],
};

/// A server.
pub const HOST: Section = Section {
    path: "hosts[]",
    keys: &[
        (
            "hostname",
            "As in HALO: `name` or `name:port`, or `[::1]:8000` for IPv6. The name without the port \
             identifies the host and must be unique.",
        ),
        (
            "fence_agent",
            "As in HALO: `powerman`, `redfish`, `fence_test` or empty. Unlike HALO, any fence agent's name \
             is also accepted.",
        ),
        ("fence_parameters", "As in HALO: Parameters of `fence_agent`."),
        ("address", "Address of the host's agent, if it differs from the host name."),
        ("port", "Port of the host's agent. Default: 8000."),
        (
            "fencing",
            "Fence devices in order of preference, instead of `fence_agent`. An entry can be a list of \
             devices; the host is then off only when all of them have switched it off.",
        ),
        (
            "self_protection",
            "Time without contact to the manager after which the hardware watchdog resets the host. Default: \
             never.",
        ),
    ],
};

/// A fence device.
pub const FENCE_DEVICE: Section = Section {
    path: "hosts[].fencing[]",
    keys: &[
        ("agent", "The fence agent, for example `fence_ipmilan`."),
        ("parameters", "Parameters of the fence agent (fence-agents API), except `action`."),
        (
            "secrets",
            "Parameters whose values are read from the first line of a file that only root can read.",
        ),
        (
            "plug",
            "Shorthand for `plug` in `parameters`: the outlet or name under which the fence device controls \
             this host.",
        ),
        ("timeout", "Timeout of one call of the fence agent. Default: 60s."),
        ("delay", "Delay before the first `off`. Default: 0."),
        (
            "attempts",
            "Number of `off` attempts before the manager tries the next entry of `fencing`. Default: 2.",
        ),
    ],
};

/// A resource.
pub const RESOURCE: Section = Section {
    path: "resources[]",
    keys: &[
        ("name", "As in HALO: Unique name of the resource."),
        (
            "kind",
            "As in HALO: The OCF resource agent, as `provider/type`. Unlike HALO, `systemd:UNIT`, `exec` and \
             `lnet` are also accepted.",
        ),
        ("parameters", "As in HALO: Parameters of the resource agent."),
        (
            "dependents",
            "As in HALO: Names of resources that are started after this one and stopped before it. If \
             resources of several groups list the same dependent, it runs on each host that runs one of \
             these resources.",
        ),
        ("after", "Names of resources that must be running, on any host, before this one is started."),
        ("operations", "Timeouts and intervals of the resource's operations."),
        ("failures", "How failures of the resource are handled."),
    ],
};

/// Timeouts and intervals of a resource's operations.
pub const OPERATIONS: Section = Section {
    path: "resources[].operations",
    keys: &[
        ("start", "Settings for starts."),
        ("stop", "Settings for stops."),
        ("monitor", "Settings for monitors."),
    ],
};

/// Settings of the start and stop operations.
pub const OPERATION: Section = Section {
    path: "resources[].operations.start",
    keys: &[("timeout", "Timeout of the operation. Default: the value in the resource agent's metadata.")],
};

/// Settings of the monitor operation.
pub const MONITOR: Section = Section {
    path: "resources[].operations.monitor",
    keys: &[
        ("timeout", "Timeout of the monitor. Default: the value in the resource agent's metadata."),
        (
            "interval",
            "How often the monitor runs. Default: the value in the resource agent's metadata, otherwise \
             `monitor_interval`.",
        ),
        ("depth", "`OCF_CHECK_LEVEL`, 0 to 255. Default: 0."),
        (
            "failures",
            "Number of consecutive failed monitors after which the resource is stopped. Default: the \
             cluster's setting.",
        ),
    ],
};

/// How failures of a resource are handled.
pub const FAILURES: Section = Section {
    path: "resources[].failures",
    keys: &[
        (
            "retries",
            "Number of restarts on the same host within `window` before the resource is moved. \
             Default: 3.",
        ),
        (
            "threshold",
            "Number of failures within `window`, summed over all hosts, after which the resource stays \
             stopped until it is cleared. Default: never.",
        ),
        ("window", "How long a failure is counted. Default: 1h."),
    ],
};

/// A resource group.
pub const GROUP: Section = Section {
    path: "resource_groups[]",
    keys: &[
        ("root", "As in HALO: The root resource, which gives the group its name."),
        ("home_host", "As in HALO: The host on which the group normally runs."),
        (
            "failover_hosts",
            "As in HALO: Other hosts on which the group may run, in order of preference. Unlike HALO, more \
             than one host is accepted.",
        ),
        ("after", "Names of groups that must be running, on any host, before this one is started."),
        (
            "auto_failback",
            "Move the group back automatically when its home host is healthy again. Default: false.",
        ),
        (
            "prefers",
            "Names of clones that this group prefers to run with. The group moves from a host where these \
             clones are down to a host where they run.",
        ),
        (
            "hosts",
            "`any`, or a list of hosts and node sets such as `n[1-99]`, instead of `home_host`. Only for \
             groups without a device.",
        ),
        ("apart_from", "Names of groups that never run on the same host as this one."),
        ("together_with", "Name of a group on whose host this one runs."),
        (
            "test",
            "Shell commands that must succeed on a host before the group starts there, and while it runs.",
        ),
        (
            "test_interval",
            "How often the `test` commands are repeated while the group runs; 0 disables repetition. \
             Default: 1m.",
        ),
        ("test_timeout", "Timeout of all test commands together. Default: 1m."),
        ("name", "Name of a group that has `processes` instead of a `root`."),
        ("processes", "List of processes, in start order."),
        ("level", "The run level, which selects the processes to run; `stop` runs none. Default: start."),
    ],
};

/// A process of a group.
pub const PROCESS: Section = Section {
    path: "resource_groups[].processes[]",
    keys: &[
        ("name", "Name of the process, unique among processes and resources."),
        ("command", "Command line for sh."),
        ("mode", "`wait`, `once`, `respawn`, `test` or `off`. Default: respawn."),
        (
            "levels",
            "Run levels of the group in which the process runs. You can choose the names freely, but `plan`, \
             `test` and `stop` have a special meaning. Default: start.",
        ),
        (
            "timeout",
            "How long the agent waits for the command to exit. Applies to the modes `wait` and `test`, and \
             to the levels `plan`, `test` and `stop`. Default: 5m.",
        ),
    ],
};

/// Resources that run on several hosts at the same time.
pub const CLONE: Section = Section {
    path: "clones[]",
    keys: &[
        ("root", "The root resource, which gives the clone its name."),
        ("hosts", "List of hosts and node sets such as `oss[1-4]`. Default: all hosts."),
    ],
};

/// A file system: an element of `file_systems`, or a file `ha.d/NAME.yaml`.
pub const FILE_SYSTEM: Section = Section {
    path: "file_systems[]",
    keys: &[
        ("name", "Lustre's `fsname`."),
        ("mgs", "The file system whose MGS this one uses, if it has no MGS of its own."),
        ("nids", "The NIDs of each host, as `lctl list_nids` prints them."),
        ("hsm", "The HSM daemons to drain before a planned stop of an MDT: `local`, or a list of hosts."),
        ("hsm_wait", "How long a planned stop of an MDT waits for running HSM requests. Default: 5m."),
        ("zpools", "List of the ZFS pools that hold targets."),
        ("targets", "List of targets."),
    ],
};

/// A target of a file system.
pub const TARGET: Section = Section {
    path: "file_systems[].targets[]",
    keys: &[
        ("name", "`MGT`, `MDTxxxx` or `OSTxxxx`, optionally prefixed with the file system's name."),
        ("mgs", "Whether this MDT is also the MGS. Default: false."),
        (
            "hosts",
            "Hosts on which the target may run, starting with its home host. A ZFS dataset runs on the \
             hosts of its pool.",
        ),
        (
            "device",
            "Path of the target's block device, which must be the same on all of its hosts, or a ZFS \
             dataset.",
        ),
        ("serial", "WWN or serial number of the device."),
        ("mountpoint", "Mount point. Default: /mnt/lustre/ followed by the target's name."),
        ("mount_options", "Options for `mount -o`, used at every start."),
        ("format", "Whether `ctool fs create` and `ctool fs extend` format the target. Default: false."),
        ("format_options", "Additional arguments for mkfs.lustre."),
        (
            "resource",
            "An existing resource that mounts the target, instead of `hosts`, `device` and `mountpoint`.",
        ),
        ("operations", "Same as `operations` of a resource."),
        ("failures", "Same as `failures` of a resource."),
        ("auto_failback", "Same as `auto_failback` of a group."),
        ("prefers", "Same as `prefers` of a group."),
    ],
};

/// A ZFS pool of a file system.
pub const ZPOOL: Section = Section {
    path: "file_systems[].zpools[]",
    keys: &[
        ("name", "Name of the pool, and of its resource and group."),
        ("hosts", "Hosts that may import the pool, starting with its home host."),
        (
            "vdevs",
            "List of vdevs from which the pool is created. Without this key, the pool must already exist.",
        ),
        ("properties", "Properties for `zpool create -o`."),
        ("import_directory", "Directory in which `zpool import` looks for the disks."),
        ("operations", "Same as `operations` of a resource."),
        ("failures", "Same as `failures` of a resource."),
        ("auto_failback", "Same as `auto_failback` of a group."),
        ("prefers", "Same as `prefers` of a group."),
    ],
};

/// A vdev of a new pool.
pub const VDEV: Section = Section {
    path: "file_systems[].zpools[].vdevs[]",
    keys: &[
        ("class", "`data`, `special`, `dedup`, `log`, `cache` or `spare`. Default: data."),
        (
            "type",
            "`stripe`, `mirror`, `raidz1` to `raidz3`, or a dRAID type. Optional for `cache` and `spare`.",
        ),
        ("disks", "List of disks."),
    ],
};

/// A disk of a vdev.
pub const VDEV_DISK: Section = Section {
    path: "file_systems[].zpools[].vdevs[].disks[]",
    keys: &[
        ("device", "Path of the block device. It must be the same on all of the pool's hosts."),
        ("serial", "WWN or serial number of the device."),
    ],
};

/// A receiver of notifications.
pub const NOTIFY: Section = Section { path: "notify[]", keys: coordinatool_alert::receiver::KEYS };

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_explained() {
        for section in SECTIONS {
            for (index, (name, about)) in section.keys.iter().enumerate() {
                assert!(about.ends_with('.'), "{name}");
                assert!(section.keys[..index].iter().all(|(other, _)| other != name), "{name}");
            }
        }
    }

    #[test]
    fn the_manual_explains_every_key_with_its_default() {
        let manual = include_str!("../../../../docs/reference/man/coordinatool-ha.yaml.5");
        for section in SECTIONS {
            for (name, about) in section.keys {
                let is_entry = |line: &str| {
                    let mut words = line.split([' ', '*', ',']).filter(|word| !word.is_empty());
                    matches!(words.next(), Some(".B" | ".BR")) && words.any(|word| word == *name)
                };
                let entries: Vec<&str> = manual.lines().filter(|line| is_entry(line)).collect();
                assert!(!entries.is_empty(), "{name} of {} is not in the manual", section.path);
                // Only one-word defaults can be compared with the manual.
                let default = about.split_once("Default: ").map(|(_, rest)| rest.trim_end_matches('.'));
                if let Some(default) = default.filter(|default| !default.contains(' ')) {
                    let shown = entries.iter().any(|line| line.contains(&format!("({default}")));
                    assert!(shown, "the default {default} of {name} is not in the manual: {entries:?}");
                }
            }
        }
    }
}
