//! The parts of an observer's response at `/api/v1/observer` that the web UI uses
//! (`docs/reference/observer.md`).

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

#[derive(Debug, Deserialize)]
pub(crate) struct Report<'a> {
    #[serde(borrow)]
    pub sources: BTreeMap<String, Source<'a>>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Source<'a> {
    pub age_seconds: Option<f64>,
    pub uptime_ms: Option<u64>,
    pub reading_seconds: Option<f64>,
    pub problem: Option<String>,
    /// The raw JSON of the reading. It is parsed later, and only if the reading is new.
    #[serde(borrow)]
    pub facts: Option<&'a RawValue>,
}

/// The `problems` field, which the JSON of any source can contain.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Problems {
    pub problems: Vec<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
pub(crate) struct Host {
    pub version: Option<String>,
    pub health: Option<Health>,
    pub load: Option<f64>,
    /// Busy and total CPU ticks.
    pub cpu_ticks: Option<[u64; 2]>,
    pub memory_used: Option<f64>,
    /// For each RPC service, its requests and the microseconds for which they have waited for a thread.
    #[serde(default)]
    pub queue_waits: BTreeMap<String, [u64; 2]>,
    /// The services in which an NRS policy was holding requests back, although threads were idle.
    #[serde(default)]
    pub rate_limited: Vec<String>,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Health {
    pub state: String,
    #[serde(default)]
    pub unhealthy_targets: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Targets {
    pub targets: Vec<Target>,
    pub has_mgs: bool,
    pub mgs_of: Vec<String>,
    pub restrictions: Vec<Restriction>,
    pub pools: Pools,
}

/// The OSTs of each pool, by `FSNAME.POOL`.
pub(crate) type Pools = BTreeMap<String, Arc<[String]>>;

/// A target on which an MDT creates no objects.
#[derive(Debug, Deserialize)]
pub(crate) struct Restriction {
    pub target: String,
    pub reason: RestrictionReason,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RestrictionReason {
    Deactivated,
    NoCreate,
    NoSpace,
    /// A reason that a newer observer reports.
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Clone, Default, Deserialize)]
pub(crate) struct Target {
    pub name: String,
    pub backend: Option<String>,
    pub device: Option<String>,
    pub mounted_on: Option<String>,
    pub size_kilobytes: Option<f64>,
    /// Older observers do not report this field.
    pub free_kilobytes: Option<f64>,
    pub available_kilobytes: Option<f64>,
    pub inodes: Option<f64>,
    pub free_inodes: Option<f64>,
    pub evictions: Option<u64>,
    /// The sample count and sum of each operation. Operations that have never occurred are missing.
    pub operations: Option<BTreeMap<String, [u64; 2]>>,
    pub recovery: Option<Recovery>,
    /// Data that clients have cached and not yet sent.
    pub dirty_bytes: Option<u64>,
    /// Writes that the target has accepted and not yet committed.
    pub pending_bytes: Option<u64>,
    #[serde(default)]
    pub flags: Flags,
    pub bulk_io: Option<BulkIo>,
    pub changelog: Option<Changelog>,
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
pub(crate) struct Flags {
    pub degraded: Option<bool>,
    pub no_create: Option<bool>,
    pub read_only: Option<bool>,
    pub disk_read_only: Option<bool>,
    pub flash: Option<bool>,
}

/// The data from `brw_stats`. A histogram bucket is its upper bound, its reads and its writes.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct BulkIo {
    pub request_pages: Box<[[u64; 3]]>,
    pub disk_bytes: Box<[[u64; 3]]>,
    pub write_wait_microseconds: u64,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Changelog {
    pub current_index: Option<u64>,
    pub users: Vec<ChangelogUser>,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct ChangelogUser {
    pub id: String,
    pub index: u64,
    pub idle_seconds: Option<u64>,
}

impl Changelog {
    /// Returns each consumer with the number of records that it has not cleared.
    pub(crate) fn backlogs(&self) -> impl Iterator<Item = (&ChangelogUser, Option<u64>)> {
        self.users.iter().map(|user| (user, self.current_index.map(|index| index.saturating_sub(user.index))))
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Disks {
    /// By target name.
    pub disks: BTreeMap<String, Disk>,
    /// The pool of each ZFS target, by target name.
    pub pools: BTreeMap<String, PoolActivity>,
    /// On a server with ZFS targets, all block devices by kernel name.
    pub devices: BTreeMap<String, Disk>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct PoolActivity {
    pub name: String,
    pub state: Option<String>,
    /// The number of the transaction group that ZFS is writing to the disks.
    pub syncing_txg: Option<u64>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Disk {
    pub completed: u64,
    pub wait_ms: u64,
    pub in_flight: u64,
    /// The time during which any request was in flight.
    #[serde(default)]
    pub busy_ms: u64,
    pub journal_blocked: Option<bool>,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Recovery {
    pub status: String,
    pub started_at: Option<u64>,
    pub duration: Option<u64>,
    pub time_remaining: Option<u64>,
    pub connected_clients: Option<u64>,
    pub completed_clients: Option<u64>,
    pub total_clients: Option<u64>,
    /// The indexes of the MDTs that this MDT is waiting for, such as `0002`.
    #[serde(default)]
    pub awaited_mdts: Vec<String>,
    pub time_waited: Option<u64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Network {
    pub interfaces: Vec<Interface>,
    pub routes: Vec<Route>,
    /// The host's connections that cannot carry requests. Each leads to one target.
    pub disconnected: Vec<Connection>,
    /// The segments sent, and those sent again. Only a host whose LNet uses TCP reports them.
    pub tcp_segments: Option<[u64; 2]>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Route {
    pub net: String,
    pub gateway: String,
    pub state: String,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Connection {
    pub target: String,
    pub owner: ConnectionOwner,
    pub state: String,
}

/// The local end of a connection to a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ConnectionOwner {
    Mdt,
    #[serde(other)]
    Client,
}

/// The `kernel` source.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Kernel {
    pub faults: Vec<KernelFault>,
    pub recurring: Vec<RecurringMessage>,
    /// The reason why the observer cannot read the kernel log.
    pub unavailable: Option<String>,
}

/// A warning or an error that Lustre keeps logging, and that is no known fault.
#[derive(Debug, Deserialize)]
pub(crate) struct RecurringMessage {
    pub target: Option<String>,
    /// The times since the first and since the last message.
    pub age_seconds: u64,
    pub quiet_seconds: u64,
}

#[derive(Debug, Deserialize)]
pub(crate) struct KernelFault {
    pub kind: KernelFaultKind,
    pub target: Option<String>,
    pub device: Option<String>,
    /// The times since the first and since the last message.
    pub age_seconds: u64,
    pub quiet_seconds: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum KernelFaultKind {
    Lbug,
    ZfsPanic,
    KernelBug,
    HardwareError,
    Lockup,
    OutOfMemory,
    HungThreads,
    NetworkAdapter,
    BadChecksum,
    DiskError,
    LdiskfsError,
    CatalogFull,
    ChangelogFailed,
    LockEviction,
    Evicted,
    /// Any other message with the priority `emerg` or `alert`, or a kind that a newer observer reports.
    #[serde(other)]
    Emergency,
}

/// The `probe` source of a client.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Probe {
    /// Sorted by target name.
    pub targets: Vec<ProbeResult>,
}

impl Probe {
    pub(crate) fn result_of(&self, target: &str) -> Option<&ProbeResult> {
        self.targets.get(self.targets.binary_search_by_key(&target, |result| &result.target).ok()?)
    }
}

/// The last probe of one target. Before the first one has ended, it has neither `timing` nor `failure`.
#[derive(Debug, Deserialize)]
pub(crate) struct ProbeResult {
    pub target: String,
    /// The number of completed attempts.
    pub attempts: u64,
    /// The time since the last attempt ended.
    pub age_seconds: Option<u64>,
    pub timing: Option<ProbeTiming>,
    pub failure: Option<ProbeFailure>,
}

#[derive(Debug, Clone, Copy, Deserialize)]
pub(crate) struct ProbeTiming {
    pub request_seconds: f64,
    /// The time to open and to close the probe's file. Older observers do not report it.
    #[serde(default)]
    pub open_seconds: f64,
    pub write_seconds: f64,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct ProbeFailure {
    pub step: ProbeStep,
    pub error: String,
    /// For how long the attempts have been failing.
    pub lasted_seconds: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ProbeStep {
    /// A `statfs` request, which the target answers from memory.
    Request,
    /// Opening or closing the probe's file, which involves only MDTs.
    Open,
    Create,
    /// A synchronous write.
    Write,
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Interface {
    pub nid: String,
    pub status: String,
    pub drop_count: Option<u64>,
    pub error_count: Option<u64>,
    /// From 0 to 1000. A value of 1000 means fully healthy.
    pub health: Option<u64>,
}

impl Interface {
    /// Returns the number of failed and dropped messages.
    pub(crate) fn errors(&self) -> Option<u64> {
        self.drop_count.into_iter().chain(self.error_count).reduce(u64::saturating_add)
    }
}

/// The device and pool lists of the `storage` source. They are used in addition to the components, because
/// older observers report no components, and components have only numeric WWIDs.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Storage {
    pub devices: Vec<Device>,
    pub pools: Vec<Pool>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Device {
    pub name: String,
    pub mapped_as: Option<String>,
    pub bytes: f64,
    pub model: Option<String>,
    pub wwid: Option<String>,
    pub consists_of: Vec<String>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Pool {
    pub name: String,
    pub bytes: Option<f64>,
    pub health: String,
}

/// Returns the pool of a ZFS dataset.
pub(crate) fn pool_of(dataset: &str) -> &str {
    dataset.split_once('/').map_or(dataset, |(pool, _)| pool)
}

impl Storage {
    /// Returns the block device for a path under `/dev`.
    pub(crate) fn device(&self, path: &str) -> Option<&Device> {
        self.devices.iter().find(|device| {
            device.mapped_as.as_deref() == Some(path) || path.strip_prefix("/dev/") == Some(&device.name)
        })
    }

    /// Returns the ZFS pool that contains a dataset.
    pub(crate) fn pool(&self, dataset: &str) -> Option<&Pool> {
        self.pools.iter().find(|pool| pool.name == pool_of(dataset))
    }
}

/// A storage component (`docs/reference/storage-plugins.md`).
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Component {
    pub id: String,
    pub kind: String,
    pub name: Option<String>,
    pub wwid: Option<String>,
    pub depends_on: Vec<String>,
    pub attributes: BTreeMap<String, Value>,
    pub state: Option<ComponentState>,
    pub problem: Option<String>,
    pub statistics: BTreeMap<String, Value>,
    /// Names of the actions that the plugin can perform on this component.
    pub actions: Vec<String>,
}

/// The health of a component, ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ComponentState {
    Ok,
    Degraded,
    Failed,
}

impl Component {
    /// Returns the display name.
    pub(crate) fn title(&self) -> &str {
        self.name.as_ref().unwrap_or(&self.id)
    }
}

/// The Pacemaker status, from `crm_mon`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Pacemaker {
    pub hosts: Vec<PacemakerHost>,
    pub resources: Vec<PacemakerResource>,
    /// The whole cluster is in maintenance mode.
    pub maintenance: bool,
    /// The number of failed resource actions that have not been cleaned up.
    pub failed_actions: usize,
}

#[derive(Debug, Deserialize)]
pub(crate) struct PacemakerHost {
    pub name: String,
    pub online: bool,
    pub standby: bool,
    pub maintenance: bool,
    pub unclean: bool,
}

#[derive(Debug, Deserialize)]
pub(crate) struct PacemakerResource {
    pub id: String,
    pub agent: String,
    pub role: String,
    pub managed: bool,
    pub failed: bool,
    pub hosts: Vec<String>,
}
