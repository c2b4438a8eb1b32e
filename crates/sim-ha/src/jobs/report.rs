//! Counters of the jobs simulator. They show that the injected faults hit every phase of a task.

use coordinatool_sim_common::report;

/// Builds the row labels for one kind of fault, in the order of [`super::tasks::Window`].
macro_rules! windows {
    ($fault:literal) => {
        [
            concat!($fault, " before mkfs"),
            concat!($fault, " in mkfs, without a label"),
            concat!($fault, " in mkfs, without mountdata"),
            concat!($fault, " after mkfs"),
            concat!($fault, " before the first mount"),
            concat!($fault, " after the registration"),
            concat!($fault, " before the new label"),
            concat!($fault, " after the first mount"),
            concat!($fault, " in tunefs or e2fsck"),
        ]
    };
}

const HOSTS: [&str; 9] = windows!("hosts down");
const AGENTS: [&str; 9] = windows!("agents killed");
const MANAGERS: [&str; 9] = windows!("managers killed");
const CANCELS: [&str; 9] = windows!("tasks killed");
/// Row labels in the order of [`super::plan::Obstacle`].
const OBSTACLES: [&str; 6] = [
    "rejected: disk with foreign data",
    "rejected: disk in use on its home host",
    "rejected: disk in use on a third host",
    "rejected: live OST under another path",
    "rejected: index already registered",
    "rejected: index taken during the job",
];

/// Row labels in the order of [`super::incidents::Incident`].
const INCIDENTS: [&str; 6] = [
    "rejected: disk taken during a pause",
    "new index or home host while mkfs is stuck",
    "rejected: disk not visible on the failover host",
    "rejected: new disk for a target in service",
    "rejected: new index for a target in service",
    "new index for a wiped target",
];

report! {
    width 48;
    arrays {
        /// Host crashes and power losses, by the phase of the task that was running on the host.
        hosts_down: HOSTS;
        /// Agent crashes, by the phase of the running task.
        agents_killed: AGENTS;
        /// Manager crashes, by the phase of the running task.
        managers_killed: MANAGERS;
        /// Tasks that received SIGKILL, by the phase that the task was in.
        tasks_killed: CANCELS;
        /// Drafts that were rejected, by cause.
        refused: OBSTACLES;
        /// Single-incident runs that recovered, by incident.
        incidents: INCIDENTS;
    }
    events: "events", true;
    seconds: "virtual seconds", true;
    /// Runs of `mkfs.lustre` that completed.
    formats: "devices formatted", true;
    /// Formats that overwrote the result of an earlier format.
    reformats: "unused devices formatted again", true;
    pools: "pools created", true;
    /// Pools whose creation was committed but not recorded.
    pools_adopted: "pools found complete after a crash", true;
    rereads: "partition tables read by a partner", true;
    datasets: "datasets formatted", true;
    /// First mounts that were repeated because an earlier attempt had registered the index with the MGS.
    writeconfs: "first mounts with writeconf", true;
    /// Runs of `tunefs.lustre`, `e2fsck` and `lctl replace_nids`.
    offline: "offline operations on stopped targets", true;
    failures: "programs that failed", true;
    /// Tasks that hung for longer than `unfinished_limit`.
    hangs: "tasks that hung", true;
    timeouts: "queries that timed out", true;
    pauses: "commands paused", true;
    cancels: "commands cancelled", true;
    retries: "commands retried", true;
    /// Drafts whose `mkfs.lustre` arguments were changed.
    edits: "drafts edited", true;
    /// Stopped targets that an administrator mounted on a host that is not configured for them.
    hands: "targets mounted manually", true;
    /// Formatted targets that an administrator mounted before any job did.
    early_mounts: "manual first mounts", true;
    /// Drafts that failed because another target on the same servers registered with the same index during
    /// the first mount.
    taken_nearby: "rejected: index taken on the same servers", true;
    /// Sites that were shut down and started again.
    sites: "sites shut down and started", true;
    /// Old agents, whose upgrade a job may have to wait for.
    upgrades: "old agents upgraded", true;
    /// Hosts that were lost during a job and whose targets failed over in time.
    outages: "failovers in time during a job", true;
    automatic_fences: "automatic fences", true;
    elections: "managers elected", true;
    states_replaced: "states lost, outdated or damaged", true;
}

impl Report {
    fn fingerprint_with(&self, other: &Self) -> u64 {
        self.fingerprint.rotate_left(1) ^ other.fingerprint
    }
}
