//! The alerts for the faults that an observer has found in its kernel log.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_observer_api::kernel::{KernelFault, KernelFaultKind as Kind};
use coordinatool_observer_api::source_name;

use super::Severity::{self, Critical, Warning};
use super::symptoms::RECONNECT_SECONDS;
use super::target::running_unobserved_since;
use super::{Alert, AlertSubject, Fault, abbreviated_list};
use crate::site::target::{MountState, Target, split_name};
use crate::site::{Server, Site};

/// For this long, an unmounted target explains why threads on other servers wait.
const MAX_FAILOVER_SECONDS: u64 = 1800;

/// Returns one alert per server and kind of fault.
pub(crate) fn find(site: &Site) -> Vec<Alert> {
    let mut found = Vec::new();
    for (name, server) in site.servers.iter().filter(|(_, server)| server.is_fresh(source_name::KERNEL)) {
        let mut by_kind = BTreeMap::<Kind, Vec<&KernelFault>>::new();
        for fault in server.kernel.faults.iter().filter(|fault| is_relevant(site, name, server, fault)) {
            by_kind.entry(fault.kind).or_default().push(fault);
        }
        // The lines that accompany a known fault, such as its stack trace, can count as `Emergency` because
        // of their log priority. They must not raise a second alert.
        let with_traces = [Kind::Lbug, Kind::ZfsPanic, Kind::KernelBug, Kind::HardwareError, Kind::Lockup];
        if with_traces.iter().any(|kind| by_kind.contains_key(kind)) {
            by_kind.remove(&Kind::Emergency);
        }

        found.extend(by_kind.iter().map(|(kind, faults)| kernel_alert(site, name, server, *kind, faults)));
    }
    found
}

fn is_relevant(site: &Site, name: &str, server: &Server, fault: &KernelFault) -> bool {
    match fault.kind {
        // Ignore I/O errors on a device that no target of this server uses. A passive path or the disk of
        // another server's target can reject reads by design.
        Kind::DiskError => !targets_of(site, name, fault).is_empty(),
        // Ignore hung threads on a client. They hang because of a target, which has its own alert.
        Kind::HungThreads => {
            let logged_at = server.read_at(source_name::KERNEL).saturating_sub(fault.quiet_seconds);
            // Ignore hung threads during a failover, when an MDT's threads wait for the OST or MDT that is
            // failing over.
            !server.targets.is_empty()
                && !was_during_failover(site, &server.file_systems().collect(), logged_at)
        }
        _ => true,
    }
}

/// Returns whether a target of the `file_systems` was failing over at the time `logged_at`.
pub(super) fn was_during_failover(site: &Site, file_systems: &BTreeSet<&str>, logged_at: u64) -> bool {
    let mut targets = site.targets.values().filter(|target| file_systems.contains(&*target.file_system));
    targets.any(|target| logged_at < end_of_failover(site, target, logged_at))
}

/// Returns the time until which the target counts as failing over, for comparison with a kernel message that
/// was logged at `logged_at`.
fn end_of_failover(site: &Site, target: &Target, logged_at: u64) -> u64 {
    // If the target has no current reading, assume that it was mounted up to its last reading.
    let was_mounted = match target.state {
        MountState::Mounted => true,
        MountState::Unknown => logged_at <= target.read_at,
        MountState::Unmounted => false,
    };
    if !was_mounted {
        return match running_unobserved_since(site, target) {
            Some(since) => since.saturating_add(RECONNECT_SECONDS),
            None => target.read_at.saturating_add(MAX_FAILOVER_SECONDS),
        };
    }
    target.serving_since().map_or(u64::MAX, |since| since.saturating_add(RECONNECT_SECONDS))
}

/// Returns the target that a message names, or else the targets on the device that it names.
fn targets_of<'a>(site: &'a Site, server: &str, fault: &'a KernelFault) -> BTreeSet<&'a str> {
    match (&fault.target, &fault.device) {
        (Some(target), _) => [target.as_str()].into(),
        (None, Some(device)) => site.targets_on_device(server, device),
        (None, None) => BTreeSet::new(),
    }
}

/// Returns a single alert for all `faults` of one kind on the server `name`. The alert lists the devices and
/// targets of the faults, and begins at the time of the oldest message.
fn kernel_alert(site: &Site, name: &str, server: &Server, kind: Kind, faults: &[&KernelFault]) -> Alert {
    let Description { fault: alert_kind, severity, rule, problem, advice } = describe(kind);
    let mut text = problem.to_owned();
    let devices: BTreeSet<_> = faults.iter().filter_map(|fault| fault.device.clone()).collect();
    if !devices.is_empty() {
        text += &format!(" on {}", abbreviated_list(devices.into_iter()));
    }

    // A message that names neither a target nor a device concerns the whole server.
    let mut targets: BTreeSet<_> = faults.iter().flat_map(|fault| targets_of(site, name, fault)).collect();
    let mut label = "affected targets";
    if targets.is_empty() {
        targets = server.targets.keys().map(String::as_str).collect();
        label = "targets on this server";
    }
    if !targets.is_empty() {
        text += &format!("; {label}: {}", abbreviated_list(targets.iter().map(ToString::to_string)));
    }

    // A client learns only that it was evicted. The target logs why.
    let mut hosts_with_messages = BTreeSet::from([name]);
    if kind == Kind::Evicted {
        let servers = targets.iter().filter_map(|target| Some(site.targets.get(*target)?.server.as_str()));
        hosts_with_messages.extend(servers.filter(|server| !server.is_empty()));
    }
    let hosts = abbreviated_list(hosts_with_messages.iter().map(ToString::to_string));

    let age = faults.iter().map(|fault| fault.age_seconds).max().unwrap_or(0);
    let file_systems = targets.iter().filter_map(|target| Some(split_name(target)?.1));
    AlertSubject::server(name)
        .graded_alert(alert_kind, severity, rule, text)
        .with_since(server.read_at(source_name::KERNEL).saturating_sub(age))
        .with_advice(format!("{advice} To read the messages, run on {hosts}:"))
        .with_command("journalctl -k -p warning")
        .with_file_systems(file_systems)
        .with_targets(targets)
}

struct Description {
    fault: Fault,
    severity: Severity,
    /// Part of the keys under which the alert is stored, so it must not change.
    rule: &'static str,
    problem: &'static str,
    advice: &'static str,
}

/// Returns the properties and the texts of the alert for a kind of kernel fault. The observer's
/// `logs/faults.rs` lists the messages of each kind, with their places in the sources.
fn describe(kind: Kind) -> Description {
    const REBOOT: &str = "The failed thread never continues and never releases its locks. Save the log for \
                          a bug report, then reboot the host. Unmounting the host's targets may hang.";

    let (fault, severity, rule, problem, advice) = match kind {
        // Faults of the kernel or of the whole host.
        Kind::Lbug => (Fault::Kernel, Critical, "lbug", "Lustre hit an internal error (LBUG)", REBOOT),
        Kind::ZfsPanic => (Fault::Kernel, Critical, "zfs panic", "ZFS hit an internal error", REBOOT),
        Kind::KernelBug => (Fault::Kernel, Critical, "oops", "the kernel hit an internal error", REBOOT),
        Kind::HardwareError => (
            Fault::Kernel,
            Critical,
            "hardware error",
            "the firmware reports an uncorrected hardware error",
            "Check the event log of the BMC.",
        ),
        Kind::Lockup => (
            Fault::Kernel,
            Warning,
            "lockup",
            "a CPU was stuck in the kernel",
            "The stack trace shows the code that was running.",
        ),
        Kind::OutOfMemory => (
            Fault::Kernel,
            Warning,
            "out of memory",
            "the host ran out of memory and killed a process",
            "Check which process was killed, and what uses the memory.",
        ),
        Kind::HungThreads => (
            Fault::HungThreads,
            Warning,
            "hung threads",
            "kernel threads have been blocked for a long time",
            Fault::HungThreads.advice(),
        ),

        // Faults of the network or of the storage.
        Kind::NetworkAdapter => (
            Fault::Network,
            Warning,
            "transmit timeout",
            "a network adapter stopped sending",
            "Check the adapter, its firmware and its link.",
        ),
        Kind::BadChecksum => (
            Fault::BadChecksums,
            Warning,
            "checksums",
            "data arrives with wrong checksums, so Lustre repeats reads and writes",
            Fault::BadChecksums.advice(),
        ),
        Kind::DiskError => {
            (Fault::IoErrors, Warning, "io errors", "the kernel reports I/O errors", Fault::IoErrors.advice())
        }
        Kind::LdiskfsError => (
            Fault::TargetFailed,
            Critical,
            "ldiskfs error",
            "ldiskfs reports an error",
            "By default, ldiskfs then makes the target read-only. Repair the storage, then stop the target \
             and check it with e2fsck.",
        ),

        // Faults of the logs that Lustre keeps on disk, such as the changelog.
        Kind::CatalogFull => (
            Fault::Kernel,
            Critical,
            "catalog full",
            "a Lustre log catalog is full, so changes can fail",
            "If the full catalog belongs to the changelog, restart or deregister the consumer that is \
             furthest behind in mdd.*.changelog_users.",
        ),
        Kind::ChangelogFailed => (
            Fault::Kernel,
            Critical,
            "changelog failed",
            "an MDT cannot store changelog records",
            "Check the MDT's free space, and the consumers in mdd.*.changelog_users.",
        ),

        // Evictions. The server and the client each log their own message for an eviction.
        Kind::LockEviction => (
            Fault::Evictions,
            Warning,
            "lock eviction",
            "a client was evicted because it did not release a lock",
            "The client lost its unwritten data, and other clients had to wait. The kernel message contains \
             the NID of the evicted client.",
        ),
        Kind::Evicted => (
            Fault::Evictions,
            Warning,
            "evicted",
            "this client was evicted and lost its unwritten data",
            "For the reason, read the kernel log of the server that runs the target.",
        ),

        Kind::Emergency => (
            Fault::Kernel,
            Warning,
            "emergency",
            "the kernel logged a message of the highest priority",
            "The web UI has no rule for this message.",
        ),
    };
    Description { fault, severity, rule, problem, advice }
}
