//! Every key that a configuration may hold. What is marked `HALO` is HALO's (a0fa0b9) and means here what it means there.
//!
//! Durations are `500ms`, `30s`, `2m`, `1h`, `1d`; a plain number counts seconds. Keys that begin with `x-` are skipped
//! wherever they are: they are the place for what is only there to be referred to by a YAML alias.

/// A mapping of the configuration.
#[derive(Debug, PartialEq, Eq)]
pub struct Section {
    /// Where it is, with `[]` for any element of a list.
    pub path: &'static str,
    /// Its keys and what they mean.
    pub keys: &'static [(&'static str, &'static str)],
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
    &NOTIFY,
];

/// The file.
pub const TOP: Section = Section {
    path: "",
    keys: &[
        ("hosts", "HALO. List of servers."),
        ("resources", "HALO. List of resources."),
        ("resource_groups", "HALO. List of groups."),
        ("clones", "List of resources that run on several hosts at once."),
        ("file_systems", "List of Lustre file systems, each as a file of `ha.d` has one."),
        ("cluster", "What holds for the cluster."),
        ("notify", "Who is told of alerts, failovers and fencing."),
    ],
};

/// Settings of the cluster.
pub const CLUSTER: Section = Section {
    path: "cluster",
    keys: &[
        ("name", "Name of the cluster; agents of another one refuse orders. Default: lustre."),
        ("manage", "Whether anything may be done. Default: what the command line says, else only observe."),
        ("heartbeat_interval", "How often agents show that they are alive. Default: 1s."),
        ("detection_time", "A host that is silent for so long is lost. Default: 8s."),
        (
            "fresh_time",
            "How old the heartbeat that a start refers to may be, by the agent's clock. Default: 4s.",
        ),
        (
            "agent_grace",
            "How long a host may be without its agent while its kernel still answers. Default: 30s.",
        ),
        ("startup_fencing", "Fence lost hosts that this manager has never seen alive. Default: false."),
        (
            "fence_attempts",
            "How often a host is fenced automatically: `once`, then not before `reset` (HALO's rule and the default), or a mapping.",
        ),
        ("power_on_after_fence", "Power a fenced host on again. Default: false."),
        (
            "fence_monitor_interval",
            "How often fence devices are asked whether they work; 0: never. Default: 5m.",
        ),
        (
            "monitor_interval",
            "How often resources are monitored where neither they nor their agents say. Default: 5s.",
        ),
        ("monitor", "What holds for the monitors of all resources."),
        (
            "shutdown_wait",
            "Groups of a server that is shut down or rebooted wait so long for it before they start elsewhere. Default: 0.",
        ),
        (
            "lustre_order",
            "Start Lustre's targets in its order: MGS, MDT0000, other MDTs, OSTs. Default: true.",
        ),
        (
            "check_service_nodes",
            "Start the targets of file systems only on hosts whose NIDs they have registered with the MGS. Default: true.",
        ),
        (
            "failback_after",
            "With `auto_failback`, a group returns home when that has been well for so long. Default: 10m.",
        ),
        (
            "leave_after",
            "A group leaves a host where a clone that it prefers has been down for so long. Default: 30s.",
        ),
        (
            "unfinished_limit",
            "An operation that is unfinished for so long after its timeout has its host fenced. Default: 1m.",
        ),
        (
            "proof_age",
            "How old a proof that a resource is stopped, or a host off, may be at a start. Default: 5s.",
        ),
        (
            "blast_radius",
            "More hosts than this share, per cent, lost at once: nothing is fenced. Default: 25.",
        ),
        ("web", "The most that a page may ask of the API: `read`, `operate` or `administer`. Default: read."),
        ("barred", "Names of certificates that the API refuses."),
        ("etcd", "Members of etcd, as `https://HOST:PORT`: any number of managers share the state there."),
        ("etcd_certificate", "The managers' NAME.crt for etcd, with NAME.key and ca.crt beside it."),
        ("etcd_lease", "After so long a standby takes over from a leader that is silent. Default: 5s."),
    ],
};

/// Monitors of all resources.
pub const MONITORS: Section = Section {
    path: "cluster.monitor",
    keys: &[(
        "failures",
        "So many looks in a row must find something wrong with what runs before it is stopped. Default: 2.",
    )],
};

/// `cluster.fence_attempts`, where it is not `once`.
pub const FENCE_ATTEMPTS: Section = Section {
    path: "cluster.fence_attempts",
    keys: &[("count", "How often."), ("window", "Within which time.")],
};

/// A server.
pub const HOST: Section = Section {
    path: "hosts[]",
    keys: &[
        (
            "hostname",
            "HALO. `name` or `name:port`, unique; the name without the port names the host. `[::1]:8000` for IPv6.",
        ),
        (
            "fence_agent",
            "HALO. `powerman`, `redfish`, `fence_test` or nothing; here also the name of any fence agent.",
        ),
        ("fence_parameters", "HALO. Parameters of `fence_agent`."),
        ("address", "Where its agent listens, if that is not the host name."),
        ("port", "At which port. Default: 8000."),
        (
            "fencing",
            "Fence devices, best first, in place of `fence_agent`. An element that is a list holds devices that only together power the host off.",
        ),
        (
            "self_protection",
            "Its hardware watchdog resets it when it is cut off from the manager for so long. Default: never.",
        ),
    ],
};

/// A fence device.
pub const FENCE_DEVICE: Section = Section {
    path: "hosts[].fencing[]",
    keys: &[
        ("agent", "The fence agent, for instance `fence_ipmilan`."),
        ("parameters", "What it is told (fence-agents API), without `action`."),
        ("secrets", "Parameters whose values are the first lines of files that only root may read."),
        ("plug", "Short for `plug` in `parameters`: which machine of the device."),
        ("timeout", "How long one call may take. Default: 60s."),
        ("delay", "Wait so long before the first `off`. Default: 0."),
        ("attempts", "How often `off` is tried before the next level. Default: 2."),
    ],
};

/// A resource.
pub const RESOURCE: Section = Section {
    path: "resources[]",
    keys: &[
        ("name", "HALO. Unique."),
        ("kind", "HALO. The OCF resource agent: `provider/type`. Here also `systemd:UNIT`, `exec`, `lnet`."),
        ("parameters", "HALO. Its parameters."),
        ("dependents", "HALO. Names of resources that are started after this one and stopped before it."),
        ("after", "Names of resources that must run, on whatever host, before this one is started."),
        ("operations", "Times of its operations."),
        ("failures", "How its failures are met."),
    ],
};

/// Times of a resource's operations.
pub const OPERATIONS: Section = Section {
    path: "resources[].operations",
    keys: &[("start", "Times of start."), ("stop", "Times of stop."), ("monitor", "Times of monitor.")],
};

/// Start and stop.
pub const OPERATION: Section = Section {
    path: "resources[].operations.start",
    keys: &[("timeout", "How long it may take. Default: what the agent's meta-data advise.")],
};

/// Monitor.
pub const MONITOR: Section = Section {
    path: "resources[].operations.monitor",
    keys: &[
        ("timeout", "How long it may take. Default: what the agent's meta-data advise."),
        (
            "interval",
            "How often it runs. Default: what the agent's meta-data advise, else `monitor_interval`.",
        ),
        ("depth", "`OCF_CHECK_LEVEL`, 0 to 255. Default: 0."),
        (
            "failures",
            "So many looks in a row must find something wrong before it is stopped. Default: that of the cluster.",
        ),
    ],
};

/// How failures of a resource are met.
pub const FAILURES: Section = Section {
    path: "resources[].failures",
    keys: &[
        ("retries", "Restarts in place before it is moved, within `window`. Default: 3."),
        (
            "threshold",
            "Failures on all hosts within `window` after which it stays stopped until it is cleared. Default: never.",
        ),
        ("window", "How long a failure counts. Default: 1h."),
    ],
};

/// A group.
pub const GROUP: Section = Section {
    path: "resource_groups[]",
    keys: &[
        ("root", "HALO. Its root resource, which names the group."),
        ("home_host", "HALO. Where it belongs."),
        ("failover_hosts", "HALO (there at most one). Where else it may run, best first."),
        ("after", "Names of groups that must run, on whatever host, before this one is started."),
        ("auto_failback", "Return home by itself once home is well again. Default: false."),
        ("prefers", "Names of clones: it goes to hosts where they run, and leaves those where they do not."),
        (
            "hosts",
            "`any`, or hosts and sets as `n[1-99]`, in place of `home_host`: for groups without a device.",
        ),
        ("apart_from", "Names of groups that it never shares a host with."),
        ("together_with", "The name of a group: it runs where that does."),
        ("test", "Lines for sh that must succeed on a host before it is started there, and while it runs."),
        ("test_interval", "How often they are repeated where it runs; 0: never. Default: 1m."),
        ("test_timeout", "How long they may take together. Default: 1m."),
        ("name", "Its name, where it has `processes` in place of a `root`."),
        ("processes", "List of processes, in the order in which they are started."),
        ("level", "Which of its processes run; `stop`: none. Default: start."),
    ],
};

/// A process of a group.
pub const PROCESS: Section = Section {
    path: "resource_groups[].processes[]",
    keys: &[
        ("name", "Unique among processes and resources."),
        ("command", "A line for sh."),
        ("mode", "`wait`, `once`, `respawn`, `test` or `off`. Default: respawn."),
        ("levels", "In which it is run: any names, or `plan`, `test`, `stop`. Default: start."),
        ("timeout", "How long it is waited for, in the modes and levels that wait. Default: 5m."),
    ],
};

/// Resources that run on several hosts at once.
pub const CLONE: Section = Section {
    path: "clones[]",
    keys: &[
        ("root", "Its root resource, which names the clone."),
        ("hosts", "List of hosts, or of sets as `oss[1-4]`. Default: all of them."),
    ],
};

/// A file system: an element of the list, or a file `ha.d/NAME.yaml`.
pub const FILE_SYSTEM: Section = Section {
    path: "file_systems[]",
    keys: &[
        ("name", "Lustre's `fsname`."),
        ("mgs", "The file system whose MGS it uses, if it has none of its own."),
        ("nids", "For each host its NIDs, as `lctl list_nids` prints them."),
        ("targets", "List of targets."),
    ],
};

/// A target of a file system.
pub const TARGET: Section = Section {
    path: "file_systems[].targets[]",
    keys: &[
        ("name", "`MGT`, `MDTxxxx` or `OSTxxxx`, with or without the name of the file system."),
        ("mgs", "This MDT is the MGS as well. Default: false."),
        ("hosts", "Where it may run, home first."),
        ("device", "Its block device, by a path that is the same on all its hosts."),
        ("serial", "The WWN or serial number of that."),
        ("mountpoint", "Where it is mounted. Default: its name in /mnt/lustre."),
        ("mount_options", "Options for `mount -o`, at every start."),
        ("format", "`fs create` and `fs extend` format it. Default: false."),
        ("format_options", "Further arguments of mkfs.lustre."),
        ("resource", "The resource that mounts it, in place of `hosts`, `device` and `mountpoint`."),
        ("operations", "As of a resource."),
        ("failures", "As of a resource."),
        ("auto_failback", "As of a group."),
        ("prefers", "As of a group."),
    ],
};

/// Somebody who is told.
pub const NOTIFY: Section = Section {
    path: "notify[]",
    keys: &[
        ("mail", "An address or a list of them."),
        ("from", "Who the mail is from. Default: what sendmail makes of it."),
        ("sendmail", "The program that takes the mail. Default: /usr/sbin/sendmail."),
        ("webhook", "A URL, which gets what Alertmanager sends to its webhook receivers."),
        ("secrets", "`webhook` (the URL) or `authorization` (a header), in files that only root may read."),
        ("program", "A program, or a list with its arguments; it reads the same as a webhook."),
        ("about", "A list of `alerts`, `failovers`, `fencing`. Default: all of them."),
        ("severity", "Only alerts that are at least so urgent: `critical` or `warning`. Default: warning."),
        (
            "per_hour",
            "How many messages there may be in an hour; then several things share one. Default: 20.",
        ),
    ],
};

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
        let manual = include_str!("../../../../docs/man/coordinatool-ha.yaml.5");
        for section in SECTIONS {
            for (name, about) in section.keys {
                let is_entry = |line: &str| {
                    let mut words = line.split([' ', '*', ',']).filter(|word| !word.is_empty());
                    matches!(words.next(), Some(".B" | ".BR")) && words.any(|word| word == *name)
                };
                let entries: Vec<&str> = manual.lines().filter(|line| is_entry(line)).collect();
                assert!(!entries.is_empty(), "{name} of {} is not in the manual", section.path);
                // Defaults that are one word.
                let default = about.split_once("Default: ").map(|(_, rest)| rest.trim_end_matches('.'));
                if let Some(default) = default.filter(|default| !default.contains(' ')) {
                    let shown = entries.iter().any(|line| line.contains(&format!("({default}")));
                    assert!(shown, "the default {default} of {name} is not in the manual: {entries:?}");
                }
            }
        }
    }
}
