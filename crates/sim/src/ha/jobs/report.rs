//! What a run did: proof that the faults hit every window.

use crate::report::report;

/// The names of the rows of a fault, in the order of [`super::tasks::Window`].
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
/// In the order of [`super::story::Obstacle`].
const OBSTACLES: [&str; 6] = [
    "refused: somebody else's data",
    "refused: in use on its home",
    "refused: in use on a third host",
    "refused: a live OST by another name",
    "refused: an index that the MGS knows",
    "refused: an index that is taken meanwhile",
];

/// In the order of [`super::incidents::Incident`].
const INCIDENTS: [&str; 6] = [
    "refused: a disk that is taken during a pause",
    "another index or home while mkfs is stuck",
    "refused: a disk that the partner does not see",
    "refused: another disk for a target in service",
    "refused: another index for a target in service",
    "another index for a target that was wiped",
];

report! {
    width 48;
    arrays {
        /// Hosts that crashed or lost their power, by the window that a task was in there.
        hosts_down: HOSTS;
        /// The same for agents that died.
        agents_killed: AGENTS;
        /// The same for managers.
        managers_killed: MANAGERS;
        /// The same for tasks that got SIGKILL.
        tasks_killed: CANCELS;
        /// Drafts that were ordered and not made, by what is wrong with them.
        refused: OBSTACLES;
        /// Runs in which this alone went wrong, and was mended.
        incidents: INCIDENTS;
    }
    /// Events handled by all machines.
    events: "events", true;
    /// Virtual seconds.
    seconds: "virtual seconds", true;
    /// Runs of `mkfs.lustre` that came to their end.
    formats: "devices formatted", true;
    /// Those over what an earlier one had left.
    reformats: "formats over an unused one", true;
    /// First mounts that were repeated since the MGS knew the index from an earlier try.
    writeconfs: "first mounts with writeconf", true;
    /// Runs of `tunefs.lustre`, `e2fsck` and `lctl replace_nids`.
    offline: "works on stopped targets", true;
    /// Programs that failed by themselves.
    failures: "programs that failed", true;
    /// Tasks that hung for longer than `unfinished_limit`.
    hangs: "tasks that hung", true;
    /// Queries past their time.
    timeouts: "queries that timed out", true;
    /// Pauses that were accepted.
    pauses: "commands paused", true;
    /// Cancels that were accepted.
    cancels: "commands cancelled", true;
    /// Retries that were accepted.
    retries: "commands retried", true;
    /// Drafts whose arguments of `mkfs.lustre` were changed.
    edits: "drafts edited", true;
    /// Stopped targets that an administrator mounted on a host that is none of theirs.
    hands: "targets mounted by hand", true;
    /// Formatted targets that an administrator mounted before any job did.
    early_mounts: "first mounts by hand", true;
    /// Drafts that were not made since a target on the same servers took the index during the first mount.
    taken_nearby: "refused: an index taken on the same servers", true;
    /// Sites that were shut down and started again.
    sites: "sites shut down and started", true;
    /// Agents of version 2 that a job had to wait for.
    upgrades: "old agents upgraded", true;
    /// Hosts that were lost during a job, and whose targets ran elsewhere in time.
    outages: "failovers in time during a job", true;
    /// Hosts fenced automatically.
    automatic_fences: "automatic fences", true;
    /// Standbys that became the leader.
    elections: "managers elected", true;
    /// States lost, old or damaged.
    states_replaced: "states lost, old or damaged", true;
}

impl Report {
    fn fingerprint_with(&self, other: &Self) -> u64 {
        self.fingerprint.rotate_left(1) ^ other.fingerprint
    }
}
