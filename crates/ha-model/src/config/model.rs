//! The validated configuration that the state machines use, with all defaults applied and all references
//! resolved.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinatool_alert::receiver::{Notify, Parameter};
use coordinatool_base::config::Permission;
use coordinatool_ha_api::ids::{GroupId, HostId, Identity, ResourceId};

use crate::file_system::FileSystem;
use crate::process::Check;
use crate::protocol::ResourceSpec;
use crate::storage;

/// The parameter that marks a resource as a clone instance. Its value is the instance's host.
pub(super) const INSTANCE_HOST: &str = "CRM_meta_clone_host";

/// A complete configuration. It is built only by the validation in [`super`], so every name in it refers to
/// an existing object.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Config {
    pub settings: Settings,
    pub hosts: BTreeMap<HostId, Arc<Host>>,
    /// All resources that are in a group.
    pub resources: BTreeMap<ResourceId, Arc<Resource>>,
    pub groups: BTreeMap<GroupId, Arc<Group>>,
    /// File systems by name. Their targets are also in `resources`.
    pub file_systems: BTreeMap<String, Arc<FileSystem>>,
    /// The receivers of notifications.
    pub notify: Vec<Arc<Notify>>,
    /// Set if etcd is configured: the whole configuration as JSON, without comments and `x-` keys. The next
    /// leader loads it with [`super::load()`].
    pub source: Option<Arc<str>>,
}

impl Config {
    pub fn hosts_in_file_order(&self) -> Vec<&Host> {
        let mut hosts: Vec<&Host> = self.hosts.values().map(AsRef::as_ref).collect();
        hosts.sort_by_key(|host| host.position);
        hosts
    }

    pub fn groups_in_file_order(&self) -> Vec<&Group> {
        let mut groups: Vec<&Group> = self.groups.values().map(AsRef::as_ref).collect();
        groups.sort_by_key(|group| group.position);
        groups
    }
}

/// Cluster-wide settings. [`Settings::default`] has the defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The cluster's name. Agents that belong to another cluster reject the manager.
    pub cluster: String,
    /// Whether the manager starts, stops and fences. With `None` the command line decides, and its default is
    /// to only observe.
    pub manage: Option<bool>,
    /// How often agents send a heartbeat.
    pub heartbeat_interval: Duration,
    /// Time without heartbeats after which a host is considered lost.
    pub detection_time: Duration,
    /// Each start operation names the last heartbeat that the manager has received. The agent refuses the
    /// start if that heartbeat is older than this time, by the agent's clock.
    pub fresh_time: Duration,
    /// How long a host's agent may be down, while its kernel still responds, before the host is considered
    /// lost.
    pub agent_grace: Duration,
    /// Allows fencing a lost host that this manager has never seen alive.
    pub startup_fencing: bool,
    /// How often a host may be fenced automatically.
    pub fence_attempts: FenceAttempts,
    /// Power an automatically fenced host on again once its groups run elsewhere.
    pub power_on_after_fence: bool,
    /// How often fence devices are checked. Zero disables the check.
    pub fence_monitor_interval: Duration,
    /// The monitor interval if neither the resource nor its agent's metadata specifies one. HALO monitors
    /// every 5 s.
    pub monitor_interval: Duration,
    /// Number of consecutive failed monitors after which a running resource counts as failed.
    pub monitor_failures: u32,
    /// How long the groups of a server that shuts down wait for it before they start elsewhere.
    pub shutdown_wait: Duration,
    /// Start targets in the order MGS, MDT0000, other MDTs, OSTs.
    pub lustre_order: bool,
    /// Start a target only on hosts where clients can reach it.
    pub check_service_nodes: bool,
    /// With `auto_failback`, how long the home host must be healthy before a group returns to it.
    pub failback_after: Duration,
    /// How long a clone in a group's `prefers` must be down on a host before the group moves away from that
    /// host.
    pub leave_after: Duration,
    /// How long an operation that is past its timeout may stay unfinished before its host is fenced.
    pub unfinished_limit: Duration,
    /// A start needs proof that the resource is stopped on the other hosts, or that those hosts are off. This
    /// is the maximum age of that proof at the time of the start, by the manager's clock.
    pub proof_age: Duration,
    /// If more than this percentage of the hosts are lost within one detection time, no host is fenced
    /// automatically. The loss of a single host never exceeds this limit.
    pub blast_radius_percent: u8,
    /// The highest API permission granted to the web UI.
    pub web: Permission,
    /// Names of certificates that the API rejects, in lower case.
    pub barred: Vec<String>,
    /// The etcd cluster in which several managers share their state. With `None`, a single manager stores it
    /// in a file.
    pub etcd: Option<Etcd>,
    /// The user for an etcd that has authentication enabled. A manager reads it at startup only.
    pub etcd_user: Option<EtcdUser>,
}

/// A user of etcd.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct EtcdUser {
    pub name: String,
    /// The path of a file that only its owner can read. Its first line is the password.
    pub password_file: String,
}

/// How managers reach etcd.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Etcd {
    /// Host and port of each member.
    pub members: Vec<(String, u16)>,
    /// The path of `NAME.crt`; `NAME.key` and `ca.crt` are in the same directory. `None` disables TLS.
    pub certificate: Option<String>,
    /// How long an unresponsive leader keeps its leadership, in whole seconds.
    pub lease: Duration,
}

impl Default for Settings {
    /// Returns the values of the settings that `cluster` does not set.
    fn default() -> Self {
        Self {
            cluster: "lustre".to_owned(),
            manage: None,
            heartbeat_interval: Duration::from_secs(1),
            detection_time: Duration::from_secs(8),
            fresh_time: Duration::from_secs(4),
            agent_grace: Duration::from_secs(30),
            startup_fencing: false,
            fence_attempts: FenceAttempts::OnceUntilReset,
            power_on_after_fence: false,
            fence_monitor_interval: Duration::from_secs(300),
            monitor_interval: Duration::from_secs(5),
            monitor_failures: 2,
            shutdown_wait: Duration::ZERO,
            lustre_order: true,
            check_service_nodes: true,
            failback_after: Duration::from_secs(600),
            leave_after: Duration::from_secs(30),
            unfinished_limit: Duration::from_secs(60),
            proof_age: Duration::from_secs(5),
            blast_radius_percent: 25,
            web: Permission::Read,
            barred: Vec::new(),
            etcd: None,
            etcd_user: None,
        }
    }
}

/// The limit on automatic fencing of a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FenceAttempts {
    /// The host is fenced automatically only once, until an operator runs `ctool ha reset`. This is HALO's
    /// rule.
    OnceUntilReset,
    /// At most `count` times within `window`.
    Within { count: u32, window: Duration },
}

/// A server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    pub id: HostId,
    /// The host name or IP address of the agent.
    pub address: String,
    pub port: u16,
    /// The ways to power the host off, in order of preference. If empty, the host cannot be fenced.
    pub fencing: Vec<FenceLevel>,
    /// The watchdog lease: a hardware watchdog resets the host after this long without contact to the
    /// manager.
    pub self_protection: Option<Duration>,
    /// The index in the configuration file, for display order.
    pub position: usize,
}

impl Host {
    /// Returns the agent's `address:port`.
    pub fn listens(&self) -> String {
        let Self { address, port, .. } = self;
        if address.contains(':') { format!("[{address}]:{port}") } else { format!("{address}:{port}") }
    }
}

/// Devices that together power a host off.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FenceLevel {
    /// All of these devices must report that the host is off.
    pub devices: Vec<Arc<FenceDevice>>,
}

/// One fence device, for one host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FenceDevice {
    /// The display name, such as `fence_ipmilan(oss1-bmc)`.
    pub name: String,
    /// The program, such as `fence_ipmilan`.
    pub agent: String,
    /// The parameters for the program's standard input, except `action`.
    pub parameters: BTreeMap<String, Parameter>,
    /// The timeout of one call.
    pub timeout: Duration,
    /// Delay before the first `off`, so that one side wins when two nodes try to fence each other.
    pub delay: Duration,
    /// Number of `off` attempts on this device before the next level is tried.
    pub attempts: u32,
}

/// A resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resource {
    /// The part of the definition that is sent to agents.
    pub spec: ResourceSpec,
    /// Identifies the resource independently of its name; see [`Resource::identity_of`].
    pub identity: Identity,
    pub group: GroupId,
    /// The resource that starts before this one and stops after it. `None` for the root.
    pub parent: Option<ResourceId>,
    /// The dependents, in file order. A dependent with several parents becomes a clone, whose instances are
    /// at the end of this list. Each such instance is the root of a group of its own.
    pub children: Vec<ResourceId>,
    /// Resources that must be running, on any host, before this one starts.
    pub after: Vec<ResourceId>,
    /// Targets that come before this one in Lustre's start order.
    pub targets_before: Arc<[ResourceId]>,
    /// `None` uses the timeout in the resource agent's metadata.
    pub start_timeout: Option<Duration>,
    /// `None` uses the timeout in the resource agent's metadata.
    pub stop_timeout: Option<Duration>,
    /// `None` uses the timeout in the resource agent's metadata.
    pub monitor_timeout: Option<Duration>,
    /// `None` uses the interval in the resource agent's metadata, or else [`Settings::monitor_interval`].
    pub monitor_interval: Option<Duration>,
    /// `OCF_CHECK_LEVEL` of the monitor.
    pub monitor_depth: u8,
    /// `None` uses [`Settings::monitor_failures`].
    pub monitor_failures: Option<u32>,
    pub failures: FailurePolicy,
}

impl Resource {
    /// Computes a resource's identity from its kind and the parameters that name its device ([`storage`]).
    /// Some kinds have their own identifying parameters: `vgname` and `lvname` for `heartbeat/LVM-activate`,
    /// `ip` for `heartbeat/IPaddr2`. If no parameter identifies the resource, all parameters are used.
    pub fn identity_of(kind: &str, parameters: &BTreeMap<String, String>) -> Identity {
        let own = Self::identifying_parameters(kind, parameters);
        let named = own.iter().any(|own| parameters.contains_key(*own));
        let mut text = kind.to_owned();
        for (name, value) in parameters.iter().filter(|(name, _)| !named || own.contains(&name.as_str())) {
            text.push(' ');
            text.push_str(name);
            text.push('=');
            text.push_str(value);
        }
        text.into()
    }

    fn identifying_parameters(kind: &str, parameters: &BTreeMap<String, String>) -> Vec<&'static str> {
        match kind {
            "lustre/Lustre" => vec!["target"],
            "heartbeat/ZFS" => vec!["pool"],
            "heartbeat/Filesystem" => vec!["device"],
            "heartbeat/LVM-activate" => vec!["vgname", "lvname"],
            "heartbeat/IPaddr2" => vec!["ip"],
            _ => storage::identifying_parameters(kind, parameters),
        }
    }

    /// Returns whether a resource is an instance of a clone.
    pub fn is_instance(spec: &ResourceSpec) -> bool {
        spec.parameters.contains_key(INSTANCE_HOST)
    }

    /// Returns whether a resource must run on only one host but has no known identifying parameters, so that
    /// only the metadata of its resource agent can show which parameters identify it.
    pub fn is_unnamed(spec: &ResourceSpec) -> bool {
        Self::identifying_parameters(&spec.kind, &spec.parameters).is_empty()
            && !Self::is_instance(spec)
            && !storage::is_remote(spec)
    }

    /// Like [`Self::identity_of`], but clone instances and network file systems get one identity per name,
    /// because several hosts may run them.
    pub fn identify(spec: &ResourceSpec) -> Identity {
        let identity = Self::identity_of(&spec.kind, &spec.parameters);
        let many = storage::is_remote(spec) || Self::is_instance(spec);
        if many { format!("{identity} for {}", spec.id).into() } else { identity }
    }
}

/// How failures of a resource are handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailurePolicy {
    /// Number of restarts on the same host within `window` before the resource is moved.
    pub retries: u32,
    /// After this many failures on all hosts within `window`, the resource stays stopped until an operator
    /// clears the failures. With `None`, the manager retries forever.
    pub threshold: Option<u32>,
    /// How long a failure is counted.
    pub window: Duration,
}

impl Default for FailurePolicy {
    fn default() -> Self {
        Self { retries: 3, threshold: None, window: Duration::from_secs(3600) }
    }
}

/// A group: a tree of resources that run on one host together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// The same as the name of the root.
    pub id: GroupId,
    pub root: ResourceId,
    /// All resources of the group: each parent before its children, and children in file order.
    pub members: Vec<ResourceId>,
    /// The host on which the group normally runs.
    pub home: HostId,
    /// The other hosts on which the group may run, in order of preference.
    pub failover: Vec<HostId>,
    /// Move back automatically when the home host is healthy again.
    pub auto_failback: bool,
    /// Set if this group is a clone's instance on [`Group::home`].
    pub clone_of: Option<GroupId>,
    /// Clones that the group follows: it moves to hosts where they run, and away from hosts where they do
    /// not.
    pub prefers: Vec<GroupId>,
    pub rules: Rules,
    /// The index in the configuration file, for display order.
    pub position: usize,
}

/// Placement rules of a group, in addition to the order of its hosts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rules {
    /// The group uses `hosts`. It starts on the host with the fewest groups, and is probed only on hosts
    /// where it has run.
    pub floats: bool,
    /// Groups that never run on the same host as this one. The relation is symmetric.
    pub apart_from: BTreeSet<GroupId>,
    /// The group on whose host this one runs.
    pub together_with: Option<GroupId>,
    /// The test that a host must pass to run the group.
    pub test: Option<Test>,
    /// The run level, for a group of processes.
    pub level: Option<String>,
}

impl Rules {
    /// Returns whether the configuration keeps the group stopped.
    pub fn is_stopped(&self) -> bool {
        self.level.as_deref() == Some("stop")
    }
}

/// A test of whether a group can run on a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Test {
    /// The commands, in execution order.
    pub checks: Vec<Check>,
    /// The commands of the `stop` level, which run if the test fails before a start.
    pub cleanup: Vec<String>,
    /// How often the test is repeated while the group runs. Zero disables repetition.
    pub interval: Duration,
    /// The timeout of the whole test.
    pub timeout: Duration,
}

impl Group {
    /// Returns all hosts on which the group may run, starting with the home host.
    pub fn hosts(&self) -> impl Iterator<Item = &HostId> {
        std::iter::once(&self.home).chain(&self.failover)
    }
}
