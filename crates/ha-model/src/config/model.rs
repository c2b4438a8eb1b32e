//! The configuration as the machines use it: complete, checked, every reference resolved.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::config::Permission;

use crate::file_system::FileSystem;
use crate::ids::{GroupId, HostId, Identity, ResourceId};
use crate::process::Check;
use crate::protocol::ResourceSpec;
use crate::status::Severity;
use crate::storage;

/// The parameter that makes a resource an instance of a clone, and names its host.
pub(super) const INSTANCE_HOST: &str = "CRM_meta_clone_host";

/// A whole configuration. Only [`super`]'s checks make one, so what is named here exists here.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Config {
    /// What holds for the cluster.
    pub settings: Settings,
    /// All servers.
    pub hosts: BTreeMap<HostId, Arc<Host>>,
    /// All resources that are in a group.
    pub resources: BTreeMap<ResourceId, Arc<Resource>>,
    /// All groups.
    pub groups: BTreeMap<GroupId, Arc<Group>>,
    /// File systems, by their names. Their targets are among the resources.
    pub file_systems: BTreeMap<String, Arc<FileSystem>>,
    /// Who is told what happens.
    pub notify: Vec<Arc<Notify>>,
    /// Where it names etcd: all of it as JSON that [`super::load()`] reads, without comments and keys `x-`, for successors.
    pub source: Option<Arc<str>>,
}

/// Somebody who is told what happens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notify {
    /// How.
    pub way: NotifyWay,
    /// Of what.
    pub about: Vec<Topic>,
    /// Of alerts that are at least so urgent.
    pub severity: Severity,
    /// How many messages there may be in an hour.
    pub per_hour: u32,
}

/// How somebody is told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NotifyWay {
    /// By mail.
    Mail {
        /// Addresses.
        to: Vec<String>,
        /// Its sender.
        from: Option<String>,
        /// The program that takes it.
        sendmail: String,
    },
    /// By a request to a web server.
    Webhook {
        /// Where.
        url: Parameter,
        /// The value of the header `Authorization`.
        authorization: Option<Parameter>,
    },
    /// By a program.
    Program {
        /// Its path and arguments.
        words: Vec<String>,
    },
}

/// What somebody may be told of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// What needs an operator, and that it does so no longer.
    Alerts,
    /// Groups that run on another host than before.
    Failovers,
    /// Hosts that were powered off, or should have been.
    Fencing,
}

impl Topic {
    /// All of them, as they are written.
    pub const ALL: [(&'static str, Topic); 3] =
        [("alerts", Topic::Alerts), ("failovers", Topic::Failovers), ("fencing", Topic::Fencing)];
}

/// Settings of the cluster, with their defaults in [`Settings::default`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The cluster's name: agents of another cluster refuse.
    pub cluster: String,
    /// Whether anything may be done. `None` leaves it to the command line; the default there is to observe.
    pub manage: Option<bool>,
    /// How often agents show that they are alive.
    pub heartbeat_interval: Duration,
    /// A host that was silent for this long is lost.
    pub detection_time: Duration,
    /// How old the heartbeat that a start quotes may be, by the agent's clock.
    pub fresh_time: Duration,
    /// How long a host may be without its agent while its kernel still answers, before it counts as lost.
    pub agent_grace: Duration,
    /// A lost host may be fenced although this manager has never seen it alive.
    pub startup_fencing: bool,
    /// How often a host may be fenced automatically.
    pub fence_attempts: FenceAttempts,
    /// Power a host on again that was fenced without an operator, once its groups run elsewhere.
    pub power_on_after_fence: bool,
    /// How often fence devices are asked whether they work. Zero: never.
    pub fence_monitor_interval: Duration,
    /// Interval of monitors where neither the resource nor its agent's meta-data say one. HALO's cycle is 5 s.
    pub monitor_interval: Duration,
    /// After so many looks in a row that found something wrong a resource that runs has failed.
    pub monitor_failures: u32,
    /// Groups of a server that is shut down wait so long for it before they are started elsewhere.
    pub shutdown_wait: Duration,
    /// Start Lustre's targets in Lustre's order.
    pub lustre_order: bool,
    /// Start the targets of file systems only on hosts on which clients look for them.
    pub check_service_nodes: bool,
    /// With `auto_failback`, a group returns to a host that has been well for so long.
    pub failback_after: Duration,
    /// A group leaves a host where a clone that it prefers has been down for so long.
    pub leave_after: Duration,
    /// How long an operation that is past its timeout may stay unfinished before its host is fenced.
    pub unfinished_limit: Duration,
    /// How old a stopped-proof or off-proof may be at a start, by the manager's clock.
    pub proof_age: Duration,
    /// A larger share of the hosts than this (per cent), and more than one host, lost within one detection time: nothing
    /// is fenced.
    pub blast_radius_percent: u8,
    /// The most that a page may ask of the API.
    pub web: Permission,
    /// Names of certificates that the API refuses, in lower case.
    pub barred: Vec<String>,
    /// Where several managers share the state. `None`: there is one, with a file.
    pub etcd: Option<Etcd>,
}

/// How managers reach etcd.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Etcd {
    /// Host and port of each member.
    pub members: Vec<(String, u16)>,
    /// `NAME.crt`, with `NAME.key` and `ca.crt` beside it. `None`: without TLS.
    pub certificate: Option<String>,
    /// How long a leader that is silent stays the leader, in whole seconds.
    pub lease: Duration,
}

impl Default for Settings {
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
        }
    }
}

/// How often a host may be fenced without an operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FenceAttempts {
    /// Once, then not before `reset` (HALO's rule).
    OnceUntilReset,
    /// At most `count` times within `window`.
    Within {
        /// How often.
        count: u32,
        /// In which time.
        window: Duration,
    },
}

/// A server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    /// Its name.
    pub id: HostId,
    /// Where its agent listens: a name or an address.
    pub address: String,
    /// At which port.
    pub port: u16,
    /// How to power it off, best way first. Empty: it cannot be fenced.
    pub fencing: Vec<FenceLevel>,
    /// It resets itself by a hardware watchdog when it is cut off from its manager for this long (the lease).
    pub self_protection: Option<Duration>,
    /// Its place in the configuration file, for display.
    pub position: usize,
}

impl Host {
    /// `address:port` of its agent.
    pub fn listens(&self) -> String {
        let Self { address, port, .. } = self;
        if address.contains(':') { format!("[{address}]:{port}") } else { format!("{address}:{port}") }
    }
}

/// Devices that together power a host off.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FenceLevel {
    /// All of these must say that it is off.
    pub devices: Vec<Arc<FenceDevice>>,
}

/// One fence device, for one host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FenceDevice {
    /// For people: `fence_ipmilan(oss1-bmc)`.
    pub name: String,
    /// The program, for instance `fence_ipmilan`.
    pub agent: String,
    /// Parameters for its standard input, without `action`.
    pub parameters: BTreeMap<String, Parameter>,
    /// How long one call may take.
    pub timeout: Duration,
    /// Wait this long before the first `off`, so that of two nodes that fence each other one wins.
    pub delay: Duration,
    /// How often `off` is tried on this device before the next level.
    pub attempts: u32,
}

/// A parameter of a fence device.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Parameter {
    /// As written.
    Plain(String),
    /// As written, but a secret: never shown.
    Secret(Secret),
    /// The first line of this file, which only root may read. Read anew for each call.
    File(String),
}

/// A text that `Debug` does not show.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Secret(pub String);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("(secret)")
    }
}

/// A resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resource {
    /// What an agent must know.
    pub spec: ResourceSpec,
    /// What it is, whatever its name: see [`Resource::identity`].
    pub identity: Identity,
    /// Its group.
    pub group: GroupId,
    /// It is started after this one and stopped before it. `None`: the root.
    pub parent: Option<ResourceId>,
    /// Its dependents, in the order of the file.
    pub children: Vec<ResourceId>,
    /// It is started after these, wherever they run.
    pub after: Vec<ResourceId>,
    /// Targets that Lustre wants to be started before this one.
    pub targets_before: Arc<[ResourceId]>,
    /// Timeout of each operation. `None`: what the meta-data advises.
    pub start_timeout: Option<Duration>,
    /// See [`Resource::start_timeout`].
    pub stop_timeout: Option<Duration>,
    /// See [`Resource::start_timeout`].
    pub monitor_timeout: Option<Duration>,
    /// How often it is monitored. `None`: what the meta-data advises, else [`Settings::monitor_interval`].
    pub monitor_interval: Option<Duration>,
    /// `OCF_CHECK_LEVEL` of the monitor.
    pub monitor_depth: u8,
    /// `None`: [`Settings::monitor_failures`].
    pub monitor_failures: Option<u32>,
    /// How failures are met.
    pub failures: FailurePolicy,
}

impl Resource {
    /// What a resource is, whatever its name: its kind and the parameters that name its device ([`storage`]). Some kinds
    /// have their own (`heartbeat/LVM-activate` vgname and lvname, `heartbeat/IPaddr2` ip). Where no parameter names it, all
    /// of them count.
    pub fn identity_of(kind: &str, parameters: &BTreeMap<String, String>) -> Identity {
        let own = Self::naming(kind, parameters);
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

    fn naming(kind: &str, parameters: &BTreeMap<String, String>) -> Vec<&'static str> {
        match kind {
            "lustre/Lustre" => vec!["target"],
            "heartbeat/ZFS" => vec!["pool"],
            "heartbeat/Filesystem" => vec!["device"],
            "heartbeat/LVM-activate" => vec!["vgname", "lvname"],
            "heartbeat/IPaddr2" => vec!["ip"],
            _ => storage::naming(kind, parameters),
        }
    }

    /// Whether a resource is an instance of a clone.
    pub fn is_instance(spec: &ResourceSpec) -> bool {
        spec.parameters.contains_key(INSTANCE_HOST)
    }

    /// Whether a resource belongs on one host, and only its agent's meta-data can tell which parameters name it.
    pub fn is_unnamed(spec: &ResourceSpec) -> bool {
        Self::naming(&spec.kind, &spec.parameters).is_empty()
            && !Self::is_instance(spec)
            && !storage::is_remote(spec)
    }

    /// As [`Self::identity_of`], but instances of clones and file systems of other machines are as many resources as they have
    /// names: several hosts may have them.
    pub fn identify(spec: &ResourceSpec) -> Identity {
        let identity = Self::identity_of(&spec.kind, &spec.parameters);
        let many = storage::is_remote(spec) || Self::is_instance(spec);
        if many { format!("{identity} for {}", spec.id).into() } else { identity }
    }
}

/// How failures of a resource are met.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailurePolicy {
    /// Restarts in place before it is moved, within `window`.
    pub retries: u32,
    /// Failures on all hosts within `window` after which it stays stopped until an operator clears it. `None`: it is tried for
    /// ever.
    pub threshold: Option<u32>,
    /// How long a failure counts.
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
    /// Its name, the root's.
    pub id: GroupId,
    /// The root of the tree.
    pub root: ResourceId,
    /// All its resources: each parent before its children, children in the order of the file.
    pub members: Vec<ResourceId>,
    /// Where it belongs.
    pub home: HostId,
    /// Where else it may run, best first.
    pub failover: Vec<HostId>,
    /// Return home by itself when home is well again.
    pub auto_failback: bool,
    /// The clone of which it is the instance on [`Group::home`].
    pub clone_of: Option<GroupId>,
    /// Clones: it goes to hosts where these run, and leaves those where they do not.
    pub prefers: Vec<GroupId>,
    /// What else decides where it runs.
    pub rules: Rules,
    /// Its place in the configuration file, for display.
    pub position: usize,
}

/// What decides where a group runs, beside the order of its hosts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rules {
    /// It has `hosts`: it goes to the one with the fewest groups, and is looked for only where it was.
    pub floats: bool,
    /// Groups that it shares no host with, whichever of the two says so.
    pub apart_from: BTreeSet<GroupId>,
    /// The group that it follows.
    pub together_with: Option<GroupId>,
    /// What a host must pass.
    pub test: Option<Test>,
    /// The level of its processes, if it is made of such.
    pub level: Option<String>,
}

impl Rules {
    /// Whether the configuration keeps it stopped.
    pub fn is_stopped(&self) -> bool {
        self.level.as_deref() == Some("stop")
    }
}

/// How it is found out whether a group can run on a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Test {
    /// In order.
    pub checks: Vec<Check>,
    /// The commands of the level `stop`, which follow a test that has failed before a start.
    pub cleanup: Vec<String>,
    /// How often it is repeated where the group runs. Zero: never.
    pub interval: Duration,
    /// For all of it.
    pub timeout: Duration,
}

impl Group {
    /// Every host it may run on, home first.
    pub fn hosts(&self) -> impl Iterator<Item = &HostId> {
        std::iter::once(&self.home).chain(&self.failover)
    }
}
