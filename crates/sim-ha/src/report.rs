//! Counters of the HA simulator. They show that the injected faults had an effect.

use coordinatool_sim_common::report;

/// Row labels of the script faults, in the order of [`Report::script_faults`].
const SCRIPTS: [&str; 15] = [
    "slow starts",
    "failed starts",
    "starts that falsely report success",
    "starts stuck in the kernel",
    "starts that fail and act later",
    "starts that report success and act later",
    "slow stops",
    "failed stops",
    "stops that falsely report success",
    "stops stuck in the kernel",
    "stops that report success and act later",
    "slow monitors",
    "monitors that return an error",
    "monitors stuck in the kernel",
    "monitors that miss an active resource",
];

report! {
    width 44;
    arrays {
        /// Number of script faults, by kind.
        script_faults: SCRIPTS;
    }
    events: "events", true;
    seconds: "virtual seconds", true;
    /// Start scripts that were run.
    starts: "starts", true;
    /// Stop scripts that were run.
    stops: "stops", true;
    commands: "commands accepted", true;
    denied: "commands rejected", true;
    automatic_fences: "automatic fences", true;
    power_calls: "fence calls that switch power", true;
    false_offs: "fence devices that falsely report off", true;
    powered_off: "running hosts powered off", true;
    moody_calls: "calls of misbehaving fence devices", true;
    kernel_with_script: "host crashes with running scripts", true;
    shutdowns: "clean host shutdowns", true;
    hangs: "host hangs with active resources", true;
    agent_with_script: "agent crashes with running scripts", true;
    agent_unsynced: "agent crashes with unsynced intents", true;
    disk_full: "intents not stored because the disk is full", true;
    /// Scripts that exited after their agent had died and left processes behind.
    lost_ends: "orphaned scripts that left processes", false;
    agent_stops: "agents paused with active resources", true;
    timeouts: "operations that timed out", true;
    acted_after_kill: "scripts that acted after SIGKILL", true;
    /// Crashes of a manager whose engine was running.
    manager_busy: "crashes of running managers", true;
    manager_unsynced: "manager crashes with unsynced records", true;
    /// Managers paused by SIGSTOP.
    manager_stops: "managers paused", true;
    /// Managers that were paused while effects were waiting for the journal.
    paused_with_effects: "managers paused with pending effects", true;
    /// Operations and fence calls that were dropped because their records became durable too late.
    too_late: "effects dropped after a slow disk", true;
    states_lost: "states lost", true;
    states_old: "outdated states restored", true;
    states_damaged: "states damaged", true;
    rivals_same: "second managers with a copy of the state", true;
    rivals_other: "second managers with their own state", true;
    elections: "managers elected", true;
    /// Leaders that were paused while etcd's response was in transit.
    paused_confirmed: "leaders paused after a confirmation", true;
    /// Batches that etcd stored although the leader received no response.
    etcd_unanswered: "etcd responses lost after the commit", true;
    etcd_full: "requests rejected by a full etcd", true;
    /// Periods without an etcd quorum. They delay the expiry of leases.
    etcd_down: "etcd quorum losses", true;
    leases_early: "leases that expired early", true;
    /// Restores of an old etcd snapshot, including its leases.
    etcd_restored: "etcd restored from a snapshot", true;
    /// Deliveries that were stalled by a blocked network path.
    stuck: "messages stuck in sockets", true;
    correlated_faults: "faults that hit several hosts at once", true;
    lasting_faults: "faults that last throughout an outage", true;
    careless_commands: "commands of a careless operator", true;
    exposed_by_disk: "false off-proofs that a disk has exposed", true;
    partitions: "paths cut in both directions", true;
    one_way: "paths cut in one direction", true;
    resets: "connections reset", true;
    deaths: "resource crashes", true;
    hands: "manual starts and stops", true;
    outside_mounts: "volumes mounted outside the cluster", true;
    wrong_confirmations: "running hosts confirmed to be off", true;
    mounts_refused: "mounts refused by a disk", true;
    /// Mounts of a protected disk whose last user did not unmount it.
    stale_mmp_blocks: "mounts with a stale MMP block", true;
    reloads: "configurations changed", true;
    /// Resources whose name, mount point and hosts changed in a single reload.
    renamed_and_moved: "resources renamed and moved in one reload", true;
    /// Reloads while one device name meant different devices on different hosts.
    reloads_with_reused_name: "reloads with an ambiguous device name", true;
    clocks: "wall clock steps", true;
    confirmed: "hosts confirmed to be off", true;
    /// Fence agents that were killed because an operator confirmed that the host is off.
    cancelled_calls: "fence calls cancelled", true;
    watchdogs: "watchdogs that fired", true;
    /// Hosts that needed a manual reboot after the last fault.
    rebooted_by_hand: "hosts rebooted manually after the faults", false;
    frozen: "observations of frozen groups", true;
}

impl Report {
    /// Mixes `value` into the fingerprint.
    pub fn mix(&mut self, value: u64) {
        self.fingerprint = (self.fingerprint ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(23);
    }

    fn fingerprint_with(&self, other: &Self) -> u64 {
        self.fingerprint.rotate_left(1) ^ other.fingerprint
    }
}
