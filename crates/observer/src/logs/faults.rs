//! Recognizes the kernel messages that report a fault, for the `kernel` source.
//!
//! That source has only the kind of each fault and the name of its target or device. It is therefore served
//! also to clients that may not read the log.

use std::collections::BTreeMap;

use coordinatool_observer_api::kernel::{KernelFault, KernelFaultKind as FaultKind};

/// A fault from which the kernel can recover is reported for this long after its last message.
const REPORT_SECONDS: u64 = 300;
const MAX_FAULTS: usize = 256;
const MAX_NAME_BYTES: usize = 64;
/// The priorities of syslog(3).
const LOG_ALERT: u8 = 1;
pub(super) const LOG_WARNING: u8 = 4;

/// The kind of fault, the start of its message, and a phrase that the message also contains. The start is
/// checked because messages can contain names that users have chosen, such as job ids and file names.
type Pattern = (FaultKind, &'static str, &'static str);

/// The messages of Lustre and LNet, without their labels. See [`lustre_fault`].
#[rustfmt::skip]
const LUSTRE_MESSAGES: &[Pattern] = &[
    // lustre/ptlrpc/service.c; in 2.12 libcfs/watchdog.c
    (FaultKind::HungThreads, "service thread pid ", " was inactive for "),
    (FaultKind::HungThreads, "Service thread pid ", " was inactive for "),
    // lustre/obdclass/llog_cat.c and lustre/mdd/mdd_dir.c
    (FaultKind::CatalogFull, "there are no more free slots in catalog", ""),
    (FaultKind::ChangelogFailed, "cannot store changelog record", ""),
    // lustre/ldlm/ldlm_lockd.c and lustre/ptlrpc/import.c
    (FaultKind::LockEviction, "lock callback timer expired", ""),
    (FaultKind::LockEviction, "A client on nid ", "was evicted due to a lock"),
    (FaultKind::Evicted, "This client was evicted by", ""),
    // lustre/osc/osc_request.c and lustre/target/tgt_handler.c. A client's other messages about write
    // checksums are left out, because they name the client's own mmap I/O as the cause.
    (FaultKind::BadChecksum, "BAD READ CHECKSUM: ", ""),
    (FaultKind::BadChecksum, "BAD WRITE CHECKSUM: from ", ""),
    (FaultKind::BadChecksum, "BAD WRITE CHECKSUM: changed in transit before arrival", ""),
];

#[rustfmt::skip]
const OTHER_MESSAGES: &[Pattern] = &[
    // module/os/linux/spl/spl-err.c of OpenZFS
    (FaultKind::ZfsPanic, "VERIFY", " failed"),
    (FaultKind::ZfsPanic, "PANIC at ", ""),
    (FaultKind::ZfsPanic, "PANIC: ", ""),
    // Linux
    (FaultKind::KernelBug, "general protection fault", ""),
    (FaultKind::KernelBug, "kernel BUG at", ""),
    (FaultKind::KernelBug, "BUG: unable to handle", ""),
    (FaultKind::KernelBug, "BUG: kernel NULL pointer", ""),
    (FaultKind::KernelBug, "Oops", ""),
    (FaultKind::HardwareError, "{", "[Hardware Error]: event severity: fatal"),
    (FaultKind::HardwareError, "{", "[Hardware Error]: event severity: recoverable"),
    (FaultKind::Lockup, "watchdog: ", "soft lockup"),
    (FaultKind::Lockup, "watchdog: ", "hard LOCKUP"),
    (FaultKind::Lockup, "NMI watchdog: ", "soft lockup"),
    (FaultKind::Lockup, "NMI watchdog: ", "hard LOCKUP"),
    (FaultKind::OutOfMemory, "Out of memory", ""),
    (FaultKind::HungThreads, "INFO: task ", " blocked for more than "),
    (FaultKind::NetworkAdapter, "NETDEV WATCHDOG", ""),
    (FaultKind::LdiskfsError, "LDISKFS-fs error", ""),
    (FaultKind::LdiskfsError, "LDISKFS-fs", "Remounting filesystem read-only"),
    // The block layer's prefix depends on the kernel version and on the error.
    (FaultKind::DiskError, "", " error, dev "),
];

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fault {
    kind: FaultKind,
    target: Option<String>,
    /// The kernel's name of a block device, such as `dm-1`.
    device: Option<String>,
}

impl Fault {
    /// Returns the fault that a kernel message with this syslog priority reports, or `None` if it reports
    /// none.
    pub(super) fn of(text: &str, priority: u8) -> Option<Self> {
        // A lower number is a more urgent priority.
        if priority > LOG_WARNING {
            return None;
        }

        let known = match lustre_message(text) {
            Some(message) => lustre_fault(message),
            None => first_match(OTHER_MESSAGES, text),
        };
        let kind = match known {
            Some(kind) => kind,
            None if priority <= LOG_ALERT => FaultKind::Emergency,
            None => return None,
        };

        // Servers are also clients of each other. A restarted MDT evicts their `lwp` connections by design
        // (`OBD_CONNECT_LIGHTWEIGHT`), and no user loses data.
        let server_devices = ["-lwp-", "-osp-", "-osc-MDT"];
        if kind == FaultKind::Evicted && server_devices.iter().any(|device| text.contains(device)) {
            return None;
        }

        // Ignore evictions by the MGS, whose locks protect no data. At the next change of the configuration,
        // the MGS evicts every host that has rebooted.
        if kind == FaultKind::LockEviction && [" ns: MGS ", " MGS: "].iter().any(|name| text.contains(name)) {
            return None;
        }

        let device = match kind {
            FaultKind::DiskError => word_after(text, " error, dev "),
            FaultKind::LdiskfsError => word_after(text, "(device ").or_else(|| word_after(text, "(")),
            _ => None,
        };
        Some(Self { kind, target: first_target(text), device })
    }
}

fn first_match(patterns: &[Pattern], text: &str) -> Option<FaultKind> {
    let found = patterns.iter().find(|(_, start, phrase)| text.starts_with(start) && text.contains(phrase));
    found.map(|(kind, ..)| *kind)
}

/// Returns the text after the prefix, if a kernel message is from Lustre or LNet.
pub(super) fn lustre_message(text: &str) -> Option<&str> {
    match text.split_once(": ")? {
        ("Lustre" | "LustreError" | "LNet" | "LNetError", message) => Some(message),
        _ => None,
    }
}

/// Returns the fault in a message that followed a prefix such as `LustreError: `.
fn lustre_fault(mut message: &str) -> Option<FaultKind> {
    // Most messages start with `PID:PID:(FILE:LINE:FUNCTION())` (`cfs_vprint_to_console`, tracefile.c).
    if let Some((location, rest)) = message.split_once(' ')
        && location.ends_with("())")
    {
        // `lbug_with_loc` and `LASSERT` in libcfs
        if rest == "LBUG" || rest.starts_with("ASSERTION( ") {
            return Some(FaultKind::Lbug);
        }
        message = rest;
    }

    // Labels can follow: a code such as `138-a:`, the name of a device or thread, or `###` for a lock.
    while let Some((label, rest)) = message.split_once(' ')
        && (label.ends_with(':') || label == "###")
    {
        message = rest;
    }
    first_match(LUSTRE_MESSAGES, message)
}

fn is_in_name(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '-' || character == '_'
}

fn word_after(text: &str, prefix: &str) -> Option<String> {
    let word = text.split_once(prefix)?.1.split(|character| !is_in_name(character)).next()?;
    if word.len() <= MAX_NAME_BYTES { Some(word.to_owned()) } else { None }
}

/// Returns the first target that `text` names. The name can be part of the name of a device or a lock
/// namespace, such as `a-OST0000-osc-ffff`, `a-MDD0000` or `filter-a-OST0000_UUID`.
pub(super) fn first_target(text: &str) -> Option<String> {
    let words = text.split(|character| !is_in_name(character));
    words.filter(|word| word.len() <= MAX_NAME_BYTES).find_map(|word| {
        let word = word.strip_prefix("filter-").or(word.strip_prefix("mdt-")).unwrap_or(word);
        let word = word.replace("-MDD", "-MDT");
        let start = ["-OST", "-MDT"].iter().filter_map(|kind| word.find(kind)).min()?;
        word.get(..start + "-OST0000".len()).map(str::to_owned)
    })
}

/// The Unix times of a fault's first and last message.
#[derive(Debug, Clone, Copy)]
struct Occurrence {
    first: u64,
    last: u64,
}

/// The faults since the last boot.
#[derive(Debug, Default)]
pub(super) struct Faults(BTreeMap<Fault, Occurrence>);

impl Faults {
    pub(super) fn add(&mut self, fault: Fault, at: u64) {
        self.0.retain(|fault, occurrence| is_current(fault, *occurrence, at));
        match self.0.get_mut(&fault) {
            Some(occurrence) => occurrence.last = at,
            None => self.insert(fault, at),
        }
    }

    /// Adds a fault from an earlier part of this boot, if it is of a kind that lasts until the reboot.
    pub(super) fn add_if_permanent(&mut self, fault: Fault, at: u64) {
        if !lasts_until_reboot(fault.kind) {
            return;
        }
        match self.0.get_mut(&fault) {
            Some(occurrence) => occurrence.first = occurrence.first.min(at),
            None => self.insert(fault, at),
        }
    }

    fn insert(&mut self, fault: Fault, at: u64) {
        // Errors on hundreds of disks must not hide a fault of another kind.
        if self.0.len() < MAX_FAULTS || self.0.keys().all(|known| known.kind != fault.kind) {
            self.0.insert(fault, Occurrence { first: at, last: at });
        }
    }

    pub(super) fn current(&self, now: u64) -> Vec<KernelFault> {
        let current = self.0.iter().filter(|(fault, occurrence)| is_current(fault, **occurrence, now));
        current
            .map(|(fault, occurrence)| KernelFault {
                kind: fault.kind,
                target: fault.target.clone(),
                device: fault.device.clone(),
                age_seconds: now.saturating_sub(occurrence.first),
                quiet_seconds: now.saturating_sub(occurrence.last),
            })
            .collect()
    }
}

fn is_current(fault: &Fault, occurrence: Occurrence, now: u64) -> bool {
    lasts_until_reboot(fault.kind) || now.abs_diff(occurrence.last) < REPORT_SECONDS
}

/// Returns whether the fault lasts until the reboot. The thread that hits such a fault never continues,
/// and keeps its locks (`lbug_with_loc` in libcfs, `spl_panic` in OpenZFS).
fn lasts_until_reboot(kind: FaultKind) -> bool {
    matches!(kind, FaultKind::Lbug | FaultKind::ZfsPanic | FaultKind::KernelBug)
}

#[cfg(test)]
mod tests {
    use super::FaultKind::*;
    use super::*;

    #[test]
    fn faults_are_recognized_with_their_target_or_device() {
        for (priority, text, expected) in [
            (0, "LustreError: 7:0:(ofd_io.c:1:f()) LBUG", Some((Lbug, ""))),
            (0, "LNetError: 7:0:(lib-move.c:1:f()) ASSERTION( a == b ) failed:", Some((Lbug, ""))),
            (3, "LustreError: 7:0:(client.c:1:f()) @@@ failed req@ff job:'()) LBUG'", None),
            (3, "LustreError: 11-0: operation failed for the job 1:0:(a:1:f()) LBUG", None),
            (3, "LustreError: 7:0:(mdt_open.c:1:f()) no name 'cannot store changelog record'", None),
            (3, "LustreError: 7:0:(client.c:1:f()) @@@ failed req@ff job:' error, dev sda'", None),
            (4, "LNet: Service thread pid 9 was inactive for 200.31s.", Some((HungThreads, ""))),
            (
                3,
                "LustreError: 138-a: a-OST0000: A client on nid 1@tcp was evicted due to a lock blocking",
                Some((LockEviction, "a-OST0000")),
            ),
            (0, "VERIFY3(a == b) failed (0 == 5)", Some((ZfsPanic, ""))),
            (4, "general protection fault: 0000 [#1] SMP", Some((KernelBug, ""))),
            (
                4,
                "Lustre: ll_ost00_002: service thread pid 9 was inactive for 40.1 s",
                Some((HungThreads, "")),
            ),
            (
                4,
                "Lustre: 5:0:(llog_cat.c:97:f()) my-fs-MDD0001: there are no more free slots in catalog x",
                Some((CatalogFull, "my-fs-MDT0001")),
            ),
            (
                3,
                "LustreError: ### lock callback timer expired after 9s: ns: filter-a-OST000b_UUID lock: 1",
                Some((LockEviction, "a-OST000b")),
            ),
            (
                3,
                "LustreError: 167-0: a-OST0001-osc-ffff8f2c: This client was evicted by a-OST0001; in",
                Some((Evicted, "a-OST0001")),
            ),
            (2, "LDISKFS-fs (dm-1): Remounting filesystem read-only", Some((LdiskfsError, "dm-1"))),
            (2, "LDISKFS-fs error (device sdb): ldiskfs_lookup:1: bad", Some((LdiskfsError, "sdb"))),
            (3, "blk_update_request: I/O error, dev vdc, sector 8", Some((DiskError, "vdc"))),
            (0, "Uhhuh. NMI received for unknown reason 2d", Some((Emergency, ""))),
            (
                3,
                "LustreError: 168-f: a-OST0000: BAD WRITE CHECKSUM: from 12345-10.0.0.3@tcp1 inode",
                Some((BadChecksum, "a-OST0000")),
            ),
            (
                3,
                "LustreError: 132-0: a-OST0000-osc-ff: BAD WRITE CHECKSUM: changed on the client after",
                None,
            ),
            (3, "LustreError: 167-0: a-MDT0000-lwp-OST0000: This client was evicted by a-MDT0000", None),
            (3, "LustreError: 138-a: MGS: A client on nid 2@tcp was evicted due to a lock blocking", None),
            (3, "LustreError: ### lock callback timer expired after 0s: at 2@tcp  ns: MGS lock: 1", None),
            (4, "{1}[Hardware Error]: event severity: corrected", None),
            (6, "traps: a.out[7] general protection fault ip:1", None),
            (3, "Memory cgroup out of memory: Killed process 7 (Oops)", None),
            (4, "Lustre: a-OST0000: haven't heard from client 5f in 227 seconds", None),
            (3, "LustreError: 137-5: a-OST0000_UUID: not available for connect", None),
        ] {
            let found = Fault::of(text, priority);
            let found = found.map(|fault| (fault.kind, fault.target.or(fault.device).unwrap_or_default()));
            assert_eq!(found, expected.map(|(kind, name)| (kind, name.to_owned())), "{text}");
        }
    }

    #[test]
    fn only_a_fatal_fault_outlasts_its_messages() {
        let mut faults = Faults::default();
        for (kind, at) in [(Lbug, 100), (Lockup, 100), (Lockup, 300)] {
            faults.add(Fault { kind, target: None, device: None }, at);
        }
        for (now, ages) in [(599, vec![499, 499]), (600, vec![500])] {
            assert_eq!(faults.current(now).iter().map(|fault| fault.age_seconds).collect::<Vec<_>>(), ages);
        }
    }
}
