//! The thread that makes the MDTs send the restores that they have forgotten. It makes the calls that
//! [`coordinatool_hsm_core::forgotten::restores`] describes, which block while an MDT is down.

use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use coordinatool_base::time::Mono;
use coordinatool_hsm_core::forgotten::restores::{
    LogState, Obstacle, PAUSED_ARCHIVE_IDS, Repair, RestoreRepairs, UNSERVED_ARCHIVE_ID,
};
use coordinatool_hsm_protocol::action::ActionItem;
use coordinatool_lustre::link::CurrentMount;
use coordinatool_system::clock::Clock;
use lustreapi_sys::Fid;

use super::Reconciler;

/// Lustre's default `hsm.loop_period`, for a listing without that setting.
const DEFAULT_LOOP_PERIOD: Duration = Duration::from_secs(10);
/// The longest `loop_period` for which new requests are paused. The repair also works with a shorter pause, but the
/// MDT may then send other requests twice.
const MAX_LOOP_PERIOD: Duration = Duration::from_secs(60);
/// An MDT starts a pass up to a second after a request, and counts `loop_period` in whole seconds.
const PASS_DELAY: Duration = Duration::from_secs(2);
/// Without listings, the thread checks at this interval whether the registration has to change.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

/// What one search has found about restores.
#[derive(Debug)]
pub(super) struct SearchedRestores {
    pub suspects: Vec<ActionItem>,
    pub log: LogState,
    /// The longest `hsm.loop_period` in the listing.
    pub loop_period: Option<Duration>,
    pub listing_began: Instant,
}

/// Forgotten restores that cannot be repaired now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StuckRestores {
    pub count: usize,
    pub example: Fid,
    pub obstacle: Obstacle,
}

/// The handle of the thread, which ends when the handle is dropped.
#[derive(Debug)]
pub(super) struct RepairThread(SyncSender<SearchedRestores>);

impl RepairThread {
    pub(super) fn start(reconciler: Reconciler, mount: CurrentMount) -> io::Result<Self> {
        let (sender, searches) = sync_channel(1);
        let repairs = RestoreRepairs::new(reconciler.state.lock().archive_ids.clone());
        let worker = Worker { reconciler, mount, repairs, clock: Clock::new(), repaired_at: None };
        coordinatool_system::threads::spawn_detached("repair-restores", move || worker.run(&searches))?;
        Ok(Self(sender))
    }

    /// Never blocks. A busy thread misses this search, and the next one has the same restores.
    pub(super) fn notice(&self, search: SearchedRestores) {
        let _ = self.0.try_send(search);
    }
}

struct Worker {
    reconciler: Reconciler,
    mount: CurrentMount,
    repairs: RestoreRepairs,
    clock: Clock,
    /// When the latest repair ended.
    repaired_at: Option<Instant>,
}

impl Worker {
    fn run(mut self, searches: &Receiver<SearchedRestores>) {
        loop {
            match searches.recv_timeout(IDLE_INTERVAL) {
                // An older listing would not have the cancels of the latest repair.
                Ok(search) if self.repaired_at.is_some_and(|at| search.listing_began < at) => {}
                Ok(search) => self.handle(search),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }

            // After a failure, the next turn of the loop tries again.
            let _ = self.mount.register_for(self.repairs.archive_ids(self.now()));
        }

        // The daemon is stopping, or has become a standby. Its next term registers as configured.
        self.publish(None, false);
    }

    fn handle(&mut self, search: SearchedRestores) {
        let forgotten = self.verify(search.suspects);
        let count = forgotten.len();
        let example = forgotten.first().map(|item| item.fid);

        let plan = self.repairs.plan(forgotten, &search.log, self.now());
        let stuck = plan.as_ref().err().zip(example);
        let stuck = stuck.map(|(obstacle, example)| StuckRestores { count, example, obstacle: *obstacle });
        self.publish(stuck, count > 0 || self.repairs.is_unfinished());

        if let Ok(repairs) = plan
            && !repairs.is_empty()
        {
            self.cancel_while_paused(&repairs, search.loop_period);
            self.repaired_at = Some(Instant::now());
        }
    }

    /// Returns the suspects that their MDTs confirm as forgotten.
    fn verify(&self, mut suspects: Vec<ActionItem>) -> Vec<ActionItem> {
        let mount = self.mount.get();
        suspects.retain(|item| {
            mount.has_forgotten_restore(item).unwrap_or_else(|error| {
                tracing::warn!(key = %item.key(), "cannot ask the MDT about a restore that no copytool has: {error}");
                false
            })
        });
        suspects
    }

    /// Performs step 1 of a repair.
    fn cancel_while_paused(&self, repairs: &[Repair], loop_period: Option<Duration>) {
        // With the ordinary registration, the MDT would send the cancels.
        if !self.mount.register_for(Some(PAUSED_ARCHIVE_IDS.into())) {
            return tracing::warn!(
                "cannot repair forgotten restores, because an MDT does not accept the registration"
            );
        }

        let mount = self.mount.get();
        for Repair { restore, cancels } in repairs {
            let key = restore.key();
            tracing::warn!(
                event = "restore_forgotten",
                %key,
                "the MDT has started a restore without sending it (LU-16188); making the MDT send it"
            );
            if let Err(error) = (0..*cancels).try_for_each(|_| mount.cancel(restore.fid, UNSERVED_ARCHIVE_ID))
            {
                tracing::warn!(%key, "cannot repair the forgotten restore: {error}");
            }
        }
        std::thread::sleep(loop_period.unwrap_or(DEFAULT_LOOP_PERIOD).min(MAX_LOOP_PERIOD) + PASS_DELAY);
    }

    fn publish(&self, stuck: Option<StuckRestores>, needs_search: bool) {
        let mut state = self.reconciler.state.lock();
        state.stuck_restores = stuck;
        state.is_repairing_restores = needs_search;
    }

    fn now(&self) -> Mono {
        self.clock.now().mono
    }
}
