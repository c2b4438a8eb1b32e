//! What a run did: proof that the faults hit something.

use crate::report::report;

/// What script faults are called, in the order of [`Report::script_faults`].
const SCRIPTS: [&str; 15] = [
    "starts that are slow",
    "starts that fail",
    "starts that lie",
    "starts stuck in the kernel",
    "starts that fail and act later",
    "starts that say yes and act later",
    "stops that are slow",
    "stops that fail",
    "stops that lie",
    "stops stuck in the kernel",
    "stops that say yes and act later",
    "monitors that are slow",
    "monitors that err",
    "monitors stuck in the kernel",
    "monitors that deny what is active",
];

report! {
    width 44;
    arrays {
        /// How often scripts misbehaved, by kind.
        script_faults: SCRIPTS;
    }
    /// Events handled by all machines.
    events: "events", true;
    /// Virtual seconds.
    seconds: "virtual seconds", true;
    /// Start scripts that were run.
    starts: "starts", true;
    /// Stop scripts that were run.
    stops: "stops", true;
    /// Commands accepted.
    commands: "commands accepted", true;
    /// Commands refused.
    denied: "commands refused", true;
    /// Hosts fenced automatically.
    automatic_fences: "automatic fences", true;
    /// Calls that change power.
    power_calls: "calls of fence devices that change power", true;
    /// Devices that called a living host off.
    false_offs: "fence devices that called a living host off", true;
    /// Hosts that lost power while they ran.
    powered_off: "hosts powered off", true;
    /// Calls of devices that misbehave.
    moody_calls: "calls of fence devices that misbehave", true;
    /// Hosts that crashed while a script ran.
    kernel_with_script: "host crashes with running scripts", true;
    /// Hosts that were shut down in order.
    shutdowns: "hosts shut down in order", true;
    /// Hosts that hung while something was active.
    hangs: "host hangs with active resources", true;
    /// Agents that died while a script ran.
    agent_with_script: "agent crashes with running scripts", true;
    /// Agents and hosts that died with unsynced intents.
    agent_unsynced: "agent crashes with unsynced intents", true;
    /// Intents that could not be stored.
    disk_full: "intents that found no space", true;
    /// Scripts that ended unseen, since their agent had died, and left processes.
    lost_ends: "scripts that ended unseen and left processes", false;
    /// Agents stopped by a signal while something was active.
    agent_stops: "agents paused with active resources", true;
    /// Operations past their time.
    timeouts: "operations that timed out", true;
    /// Scripts that acted after they had been killed.
    acted_after_kill: "scripts that acted after SIGKILL", true;
    /// Managers that died while orders or records were open.
    manager_busy: "manager crashes with work", true;
    /// Managers that died with unsynced records.
    manager_unsynced: "manager crashes with unsynced records", true;
    /// Managers stopped by a signal.
    manager_stops: "managers paused", true;
    /// Effects that waited for the journal while the manager was paused.
    paused_with_effects: "managers paused with orders to send", true;
    /// Orders and calls of fence devices whose records were durable too late.
    too_late: "effects dropped after a slow disk", true;
    /// States lost, old or damaged.
    states_lost: "states lost", true;
    /// Old states that came back.
    states_old: "old states that came back", true;
    /// States damaged.
    states_damaged: "states damaged", true;
    /// Second managers with the same state.
    rivals_same: "rivals with a copy of the state", true;
    /// Second managers with another state.
    rivals_other: "rivals with a state of their own", true;
    /// Standbys that became the leader.
    elections: "managers elected", true;
    /// Leaders stopped while etcd's answer was on its way.
    paused_confirmed: "leaders paused after a confirmation", true;
    /// Batches that etcd stored without the leader hearing of it.
    etcd_unanswered: "answers of etcd lost after the commit", true;
    /// Requests that a full etcd refused.
    etcd_full: "requests that found etcd full", true;
    /// Times without a majority, which make leases end late.
    etcd_down: "etcd without a majority", true;
    /// Leases that ended before their time.
    leases_early: "leases that ended early", true;
    /// Old snapshots that came back with their leases.
    etcd_restored: "etcd restored from a snapshot", true;
    /// Pieces stuck in a socket behind a path that does not work.
    stuck: "messages stuck in sockets", true;
    /// Paths cut in both directions.
    partitions: "paths cut", true;
    /// Paths cut in one direction.
    one_way: "paths cut in one direction", true;
    /// Connections reset.
    resets: "connections reset", true;
    /// Resources that died.
    deaths: "resources that died", true;
    /// Things done by hand.
    hands: "things done by hand", true;
    /// Configurations changed.
    reloads: "configurations changed", true;
    /// Resources that got another name, another mount point and other hosts in one reload.
    renamed_and_moved: "resources renamed and moved at once", true;
    /// Reloads while one device name meant different devices on different hosts.
    reloads_with_reused_name: "reloads with a device name on two pairs", true;
    /// Clocks set.
    clocks: "clocks set", true;
    /// Hosts confirmed to be off.
    confirmed: "hosts confirmed to be off", true;
    /// Fence agents that were killed because an operator confirmed that the host is off.
    cancelled_calls: "fence calls cancelled", true;
    /// Watchdogs that fired.
    watchdogs: "watchdogs that fired", true;
    /// Hosts that only a reboot by hand could mend.
    rebooted_by_hand: "hosts rebooted by hand in the end", false;
    /// Groups seen frozen.
    frozen: "groups seen frozen", true;
}

impl Report {
    /// Adds to the fingerprint.
    pub fn mix(&mut self, value: u64) {
        self.fingerprint = (self.fingerprint ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(23);
    }

    fn fingerprint_with(&self, other: &Self) -> u64 {
        self.fingerprint.rotate_left(1) ^ other.fingerprint
    }
}
