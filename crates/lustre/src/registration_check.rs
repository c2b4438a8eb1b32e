//! Decides when the copytool registration is renewed.
//!
//! An MDT drops a registration without notifying the client: when its HSM coordinator is stopped
//! (`hsm_control=shutdown`; Lustre mdt_coordinator.c `mdt_hsm_cdt_cleanup`), and when another copytool on the
//! same mount exits. A client cannot query its registration, so the daemon renews it whenever it may have
//! been dropped; see [`Reason`].
//!
//! It does not renew while an MDT is down or a coordinator is known to be stopped, because an MDT that
//! rejects a registration undoes it on the others (lmv_obd.c `lmv_hsm_ct_register`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::OsStr;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use lustreapi_sys::Fid;
use rustix::fs::{Dir, FileType, Mode, OFlags};

use super::kuc::Control;
use super::link::CurrentMount;
use super::mount::Mount;
use super::sys;
use super::targets::active_mdts;
use super::tunables::enable_advice;

/// How often the MDTs are probed.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// The registration is renewed after this time without any request from Lustre.
const MAX_IDLE: Duration = Duration::from_secs(30);
/// With several MDTs, the registration is renewed at this interval even if requests keep arriving. The
/// requests may all come from one MDT, while another MDT has dropped the registration.
const MAX_AGE: Duration = Duration::from_secs(300);
/// Minimum time between two renewals for [`Reason::Requested`]. An MDT restart causes many renewal requests
/// in a row.
const MIN_REQUESTED_RENEWAL_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of directories to open while searching for one on each MDT.
const MAX_DIRECTORIES: usize = 1000;
/// The time after which an incomplete search for directories is repeated.
const SEARCH_INTERVAL: Duration = Duration::from_secs(3600);

/// Probes the MDTs until it is dropped.
#[derive(Debug)]
pub(super) struct RegistrationWatch(#[expect(dead_code, reason = "dropping it stops the thread")] Sender<()>);

impl RegistrationWatch {
    pub(super) fn start(mount: CurrentMount, control: Arc<Control>) -> io::Result<Self> {
        let (watch, dropped) = channel();
        coordinatool_system::threads::spawn("mdt-watch", move || {
            let mut prober = Prober::new(mount, control);
            while dropped.recv_timeout(PROBE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                prober.probe();
            }
        })?;
        Ok(Self(watch))
    }
}

/// The state of the thread that probes the MDTs.
struct Prober {
    mount: CurrentMount,
    control: Arc<Control>,
    policy: RenewalPolicy,
    directories: Directories,
    started_at: Instant,
}

impl Prober {
    /// Blocks while an MDT is down.
    fn new(mount: CurrentMount, control: Arc<Control>) -> Self {
        let started_at = Instant::now();
        // Read the list of MDTs before taking the lock, because reading it can block.
        let mdts = active_mdts(&mount.get()).unwrap_or_default();
        mount.health().mdts = mdts;
        Self {
            mount,
            control,
            policy: RenewalPolicy::default(),
            directories: Directories::default(),
            started_at,
        }
    }

    /// Updates the state of the MDTs, and renews the registration if one of them may have dropped it.
    ///
    /// The renewal is only requested here. The thread that reads the pipe performs it.
    fn probe(&mut self) {
        let current = self.mount.get();
        let mdts = match active_mdts(&current) {
            Ok(mdts) => mdts,
            Err(error) => {
                tracing::debug!("cannot probe the MDTs: {error}");
                return;
            }
        };
        self.mount.health().mdts.clone_from(&mdts);

        let stopped = self.directories.stopped_mdts(&current, &mdts);
        self.report_stopped(&stopped, current.fsname());

        // If the daemon is not registered, there is nothing to renew. Either the thread that reads the pipe
        // is already trying to register, or the daemon is stopping.
        if !self.control.is_registered() {
            return;
        }
        let probe = Probe {
            mdts,
            stopped,
            is_renewal_requested: self.mount.take_renewal_request(),
            idle: self.control.idle_time(),
        };
        if let Some(reason) = self.policy.decide_renewal(self.started_at.elapsed(), probe) {
            reason.log();
            self.control.request_renewal();
        }
    }

    /// Logs each stopped coordinator once.
    fn report_stopped(&self, stopped: &[u32], fsname: &str) {
        let known = std::mem::replace(&mut self.mount.health().stopped_mdts, stopped.to_vec());
        for mdt in stopped.iter().filter(|mdt| !known.contains(mdt)) {
            let advice = enable_advice(&format!("{fsname}-MDT{mdt:04x}"));
            tracing::warn!(
                event = "coordinator_stopped",
                mdt,
                "the HSM coordinator of MDT {mdt} is stopped: {advice}"
            );
        }
    }
}

/// The result of probing all MDTs once. It exists only if every MDT responded.
#[derive(Debug, Default)]
struct Probe {
    mdts: BTreeSet<u32>,
    /// MDTs whose coordinator is stopped.
    stopped: Vec<u32>,
    /// Whether there was a sign of a lost registration since the previous round.
    is_renewal_requested: bool,
    /// The time since Lustre last sent a request, or since the registration.
    idle: Duration,
}

/// Why the registration is renewed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reason {
    CoordinatorRestarted,
    MdtAdded,
    /// The registration may be lost: an MDT lost requests or listed no copytool, or the previous daemon
    /// process made the registration.
    Requested,
    Idle,
    Age,
}

impl Reason {
    fn log(self) {
        match self {
            Self::CoordinatorRestarted => {
                tracing::warn!(
                    "the HSM coordinators of all MDTs are running again; renewing the copytool registration"
                );
            }
            Self::MdtAdded => {
                tracing::info!("the file system has a new MDT; renewing the copytool registration")
            }
            Self::Requested => {
                tracing::info!("an MDT may have dropped the copytool registration; renewing it")
            }
            Self::Idle | Self::Age => tracing::debug!("renewing the copytool registration as a precaution"),
        }
    }
}

#[derive(Debug, Default)]
struct RenewalPolicy {
    /// The MDTs at the latest renewal, or at the first probe.
    mdts: Option<BTreeSet<u32>>,
    was_stopped: bool,
    is_renewal_requested: bool,
    renewed_at: Option<Duration>,
}

impl RenewalPolicy {
    /// Returns the reason if the registration must be renewed now. The caller must then renew it, because
    /// this function already records the renewal.
    ///
    /// Returns `None` while any MDT's coordinator is stopped. A request for a renewal is remembered until a
    /// renewal happens. `now` is the time since the probing thread started.
    fn decide_renewal(&mut self, now: Duration, probe: Probe) -> Option<Reason> {
        self.is_renewal_requested |= probe.is_renewal_requested;
        let known_mdts = self.mdts.get_or_insert_with(|| probe.mdts.clone());
        if !probe.stopped.is_empty() {
            self.was_stopped = true;
            return None;
        }

        let age = now.saturating_sub(self.renewed_at.unwrap_or_default());
        let reason = if self.was_stopped {
            Reason::CoordinatorRestarted
        } else if !probe.mdts.is_subset(known_mdts) {
            Reason::MdtAdded
        } else if self.is_renewal_requested
            && (self.renewed_at.is_none() || age >= MIN_REQUESTED_RENEWAL_INTERVAL)
        {
            Reason::Requested
        } else if probe.idle >= MAX_IDLE {
            // If no request has arrived for a long time, the MDTs may have dropped this copytool's
            // registration.
            Reason::Idle
        } else if probe.mdts.len() > 1 && age >= MAX_AGE {
            // Requests are arriving, but perhaps only from one MDT. Another MDT may have dropped the
            // registration.
            Reason::Age
        } else {
            return None;
        };

        *self = Self { mdts: Some(probe.mdts), renewed_at: Some(now), ..Self::default() };
        Some(reason)
    }
}

/// One directory on each MDT, by the MDT's index. A probe of an HSM coordinator needs a FID on its MDT.
#[derive(Debug, Default)]
struct Directories {
    by_mdt: BTreeMap<u32, Fid>,
    searched_at: Option<Instant>,
}

impl Directories {
    /// Returns the MDTs whose coordinator is stopped. An MDT on which no directory was found cannot be
    /// probed; if its coordinator is stopped, the next renewal fails and raises an alert.
    fn stopped_mdts(&mut self, mount: &Mount, mdts: &BTreeSet<u32>) -> Vec<u32> {
        self.by_mdt.retain(|mdt, _| mdts.contains(mdt));
        if self.by_mdt.len() < mdts.len() && self.searched_at.is_none_or(|at| at.elapsed() >= SEARCH_INTERVAL)
        {
            self.searched_at = Some(Instant::now());
            if let Err(error) = self.search(mount, mdts.len()) {
                tracing::debug!("cannot find the directories through which the MDTs are probed: {error}");
            }
        }
        self.by_mdt.iter().filter(|(_, fid)| is_stopped(mount, **fid)).map(|(mdt, _)| *mdt).collect()
    }

    /// Looks for one directory on each MDT, through which that MDT's HSM coordinator can be tested. Searches
    /// breadth-first, since directories are usually spread over the MDTs near the root.
    ///
    /// Adds the directories that it finds to `by_mdt`. The search gives up after `MAX_DIRECTORIES`
    /// directories, so it can return `Ok` without a directory for every MDT.
    fn search(&mut self, mount: &Mount, mdt_count: usize) -> io::Result<()> {
        let mut remaining_budget = MAX_DIRECTORIES;
        let mut queue: VecDeque<PathBuf> = [PathBuf::from(".")].into();
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;

        while let Some(path) = queue.pop_front() {
            // The directory may have been deleted since it was listed.
            let Ok(directory) = rustix::fs::openat(mount.root(), &path, flags, Mode::empty()) else {
                continue;
            };
            if let Ok(fid) = sys::fid_of(directory.as_fd())
                && let Ok(mdt) = sys::mdt_index(mount.root(), fid)
            {
                self.by_mdt.entry(mdt).or_insert(fid);
            }
            if self.by_mdt.len() >= mdt_count {
                break;
            }

            // Some MDT still lacks a directory, so continue one level down. `.lustre` and other hidden names
            // are skipped.
            for entry in Dir::read_from(&directory)? {
                if remaining_budget == 0 {
                    break;
                }
                let entry = entry?;
                let name = entry.file_name();
                if entry.file_type() == FileType::Directory && !name.to_bytes().starts_with(b".") {
                    remaining_budget -= 1;
                    queue.push_back(path.join(OsStr::from_bytes(name.to_bytes())));
                }
            }
        }
        Ok(())
    }
}

/// Probes an MDT's coordinator by requesting the restore of a directory, which never requires any work. The
/// request succeeds without leaving a log record, or fails with EAGAIN if the coordinator is not running
/// (Lustre mdt_hsm_cdt_client.c `mdt_hsm_add_actions`, `hsm_action_is_needed`).
fn is_stopped(mount: &Mount, directory: Fid) -> bool {
    mount.restore(directory, b"").is_err_and(|error| error.raw_os_error() == Some(libc::EAGAIN))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn when_the_registration_is_renewed() {
        let healthy = || Probe { mdts: [0, 1].into(), ..Probe::default() };
        let stopped = |mdts: &[u32]| Probe { stopped: mdts.to_vec(), ..healthy() };
        let is_renewal_requested = || Probe { is_renewal_requested: true, ..healthy() };
        let idle = |seconds| Probe { idle: Duration::from_secs(seconds), ..healthy() };
        let mut policy = RenewalPolicy::default();
        for (now, probe, expected) in [
            // An inherited registration is renewed at the first probe.
            (10, is_renewal_requested(), Some(Reason::Requested)),
            // There is no renewal while a coordinator is stopped.
            (20, stopped(&[0, 1]), None),
            (400, Probe { is_renewal_requested: true, idle: MAX_AGE, ..stopped(&[1]) }, None),
            (410, healthy(), Some(Reason::CoordinatorRestarted)),
            // A renewal request that arrives within the minimum interval is deferred, not lost.
            (420, is_renewal_requested(), None),
            (440, healthy(), Some(Reason::Requested)),
            (460, idle(29), None),
            (470, idle(30), Some(Reason::Idle)),
            // Requests keep arriving, but perhaps from one MDT only.
            (760, healthy(), None),
            (770, healthy(), Some(Reason::Age)),
            (780, Probe { mdts: [0, 1, 5].into(), ..healthy() }, Some(Reason::MdtAdded)),
            (790, healthy(), None),
            (2000, Probe { mdts: [0].into(), ..healthy() }, None),
        ] {
            assert_eq!(policy.decide_renewal(Duration::from_secs(now), probe), expected, "at {now} s");
        }
    }
}
