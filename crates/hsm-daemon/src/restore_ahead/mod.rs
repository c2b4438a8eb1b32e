//! Performs the I/O for [`coordinatool_hsm_core::restore_ahead`]. The I/O runs on a dedicated thread, because
//! every call blocks while an MDT is unavailable.

mod hint_index;
mod sets;
mod settings;

use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use coordinatool_hsm_core::restore_ahead::{HINT, Plan, archived_with, is_read};
use coordinatool_hsm_protocol::action::ActionItem;
use coordinatool_lustre::link::CurrentMount;
use coordinatool_lustre::mount::Mount;
use coordinatool_system::clock::Clock;
use lustreapi_sys::Fid;

use self::sets::Sets;
pub use self::settings::{Grouping, Settings};
use crate::space;

/// Interval between rounds that check files and request restores.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Once in this many rounds, one restore is looked up in its MDT's action log to detect whether it failed.
/// That lookup is expensive.
const ROUNDS_PER_MDT_CHECK: usize = 5;
/// Capacity of the thread's queue. While the queue is full, restore-ahead ignores new requests, but the
/// daemon still processes them.
const QUEUE_CAPACITY: usize = 65_536;
/// Minimum interval between logged errors.
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(60);

enum Seen {
    Read(Fid),
    /// The file is being archived with this hint value.
    Archived(Fid, Box<[u8]>),
}

/// Handle to the restore-ahead thread, which exits when the handle is dropped.
pub struct RestoreAhead {
    seen: SyncSender<Seen>,
    hint: Option<String>,
}

impl RestoreAhead {
    /// Starts the thread. Returns `None` if restore-ahead is off or there is no mount.
    ///
    /// # Errors
    /// Fails if the thread cannot be created or the hint index cannot be opened.
    pub fn start(settings: &Settings, mount: Option<CurrentMount>) -> io::Result<Option<Self>> {
        let (Some(grouping), Some(mount)) = (&settings.grouping, mount) else { return Ok(None) };
        let sets = Sets::open(grouping, mount.get().fsname())?;
        let worker = Worker { sets, plan: Plan::new(settings.pace), clock: Clock::new(), rounds: 0 };
        let (seen, received) = sync_channel(QUEUE_CAPACITY);
        coordinatool_system::threads::spawn("restore-ahead", move || worker.run(&mount, &received))?;
        let hint = if let Grouping::Hint { prefix, .. } = grouping { Some(prefix.clone()) } else { None };
        Ok(Some(Self { seen, hint }))
    }

    /// Passes new requests from Lustre to the thread. Never blocks.
    pub fn notice(&self, items: &[ActionItem]) {
        for item in items {
            let seen = match self.hint.as_ref().and_then(|hint| archived_with(item, hint)) {
                Some(value) => Seen::Archived(item.fid, value.into()),
                None if is_read(item) => Seen::Read(item.fid),
                None => continue,
            };
            let _ = self.seen.try_send(seen);
        }
    }
}

struct Worker {
    sets: Sets,
    plan: Plan,
    clock: Clock,
    rounds: usize,
}

impl Worker {
    fn run(mut self, mount: &CurrentMount, seen: &Receiver<Seen>) {
        let mut next_round = Instant::now();
        let mut quiet_until = Instant::now();
        loop {
            let left = next_round.checked_duration_since(Instant::now());
            let result = match left.map(|left| seen.recv_timeout(left)) {
                Some(Ok(Seen::Read(file))) => self.file_was_read(&mount.get(), file),
                Some(Ok(Seen::Archived(file, value))) => self.sets.archived(file, &value),
                Some(Err(RecvTimeoutError::Disconnected)) => return,
                Some(Err(RecvTimeoutError::Timeout)) | None => {
                    let result = self.round(&mount.get());
                    next_round = Instant::now() + ROUND_INTERVAL;
                    result
                }
            };
            if let Err(error) = result
                && Instant::now() >= quiet_until
            {
                tracing::warn!("restore_ahead: {error}");
                quiet_until = Instant::now() + ERROR_LOG_INTERVAL;
            }
        }
    }

    fn file_was_read(&mut self, mount: &Mount, file: Fid) -> io::Result<()> {
        let Some(set) = self.sets.set_of(mount, file)? else { return Ok(()) };
        if self.plan.read(self.clock.now().mono, &set, file) {
            let files = self.sets.files(mount, &set, file)?;
            tracing::info!(fid = %file, files = files.len(), "restoring related files ahead of their use");
            self.plan.add(&set, files, file);
        }
        Ok(())
    }

    /// Notes which restores have finished, and requests as many new ones as the plan allows. Ends with an
    /// error if the file system is too full, or at the first request that fails.
    fn round(&mut self, mount: &Mount) -> io::Result<()> {
        if self.plan.is_idle() {
            return Ok(());
        }
        self.detect_finished_restores(mount);

        // If the file system is too full, the plan forgets all files whose restore has not been requested
        // yet. The restores that were already requested continue.
        let used_percent = space::used(mount)?;
        let has_dropped_files = self.plan.space_used(used_percent);
        if has_dropped_files {
            return Err(io::Error::other(format!(
                "stopped restoring ahead because the file system is {used_percent} % full (see \
                     restore_ahead_full)"
            )));
        }

        while let Some(file) = self.plan.candidate() {
            // `None` stands for a file that is not released, was deleted or cannot be queried. It is not
            // restored.
            let released_size = mount.released_size(file).unwrap_or_default();
            // `plan.looked` removes the file from the list of candidates. If the call returns true, the plan
            // now counts the file's restore as running.
            let is_restore_wanted = self.plan.looked(released_size);

            // The hint marks the request, so that it does not count as a user's read.
            if is_restore_wanted && let Err(error) = mount.restore(file, HINT.as_bytes()) {
                self.plan.ended(file);
                return Err(io::Error::other(format!("cannot request a restore of {file}: {error}")));
            }
        }
        Ok(())
    }

    fn detect_finished_restores(&mut self, mount: &Mount) {
        self.rounds += 1;
        let files = self.plan.under_way();
        for (number, file) in files.iter().enumerate() {
            let is_check_due =
                self.rounds % (ROUNDS_PER_MDT_CHECK * files.len()) == number * ROUNDS_PER_MDT_CHECK;
            let is_released = matches!(mount.released_size(*file), Ok(Some(_)));
            if !is_released || (is_check_due && matches!(mount.action_of(*file), Ok(None))) {
                self.plan.ended(*file);
            }
        }
    }
}
