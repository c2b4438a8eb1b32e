//! Simulates copytools that fork. When the parent dies, its children continue until the parent's lease
//! expires. The children report completions to the MDT but not to the daemon.
//!
//! A new process with the same mover id may connect long before the lease expires. That process claims no
//! requests, so the daemon dispatches them again. The checker tolerates the concurrent work but still
//! verifies its results.

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::Action;
use coordinatool_sim_common::rng::Rng;
use coordinatool_sim_common::violation::Result;
use libc::EBUSY;
use lustre_sim::mdt::{Call, ClientId, Extent, Progress};

use super::Exemption;
use super::copytool::end_of;
use super::mover::Attempt;
use super::tasks::{Continuation, Task};
use super::world::World;

/// A copytool child process whose parent has died.
#[derive(Debug)]
pub(super) struct Orphan {
    client: ClientId,
    attempt: Attempt,
    /// The expiry time of the lease, in nanoseconds.
    until: u64,
    /// Maximum duration of one copy step, in nanoseconds.
    step: u64,
    progress: bool,
}

/// Randomly selects the movers that fork.
pub(super) fn generate(seed: u64, movers: &mut [super::scenario::MoverPlan]) {
    let mut rng = Rng::stream(seed, "forks");
    for mover in movers {
        // The C library has no lease that would stop orphaned children.
        mover.forks = rng.one_in(3) && !mover.c_library;
    }
}

impl World {
    /// Turns the running copies of a crashed mover into orphans. Returns whether there are any.
    pub(super) fn leave_children(&mut self, mover: usize) -> bool {
        let now = self.clock().mono;
        let Some(state) = self.movers.get(mover).filter(|state| state.plan.forks) else { return false };
        let lease = state.shim.as_ref().and_then(|shim| shim.lease_until());
        let Some(Mono(until)) = lease.filter(|until| *until > now) else { return false };
        let client = state.client;
        let step = state.plan.step;
        let progress = state.plan.progress;
        let begun = state.attempts.values().filter(|a| a.begun && !a.dead && !a.cancel_acked);
        let begun: Vec<Attempt> = begun.cloned().collect();
        let any = !begun.is_empty();
        for attempt in begun {
            self.report.orphans += 1;
            self.last_orphan += 1;
            let number = self.last_orphan;
            self.note(format_args!("mover{mover}: an orphaned child continues {}", attempt.item.key()));
            self.orphans.insert(number, Orphan { client, attempt, until, step, progress });
            self.orphan_later(number);
        }
        any
    }

    fn orphan_later(&mut self, number: u64) {
        let Some(orphan) = self.orphans.get(&number) else { return };
        let delay = 1 + self.quirk_rng.below(orphan.step);
        self.after(delay, Task::Orphan { number });
    }

    /// Executes the next step of an orphaned child.
    pub(super) fn orphan_step(&mut self, number: u64) -> Result {
        let now = self.now;
        let Some(orphan) = self.orphans.get_mut(&number) else { return Ok(()) };
        let item = orphan.attempt.item.clone();
        let client = orphan.client;
        let volatile = orphan.attempt.volatile;
        let restores_nowhere = item.action == Action::Restore && volatile.is_none();

        // The copy is still in progress.
        if now < orphan.until && !restores_nowhere && orphan.attempt.error == 0 && orphan.attempt.steps > 1 {
            orphan.attempt.steps -= 1;
            if orphan.progress && item.action != Action::Remove {
                let extent = Extent { offset: orphan.attempt.steps * 10, length: 10 };
                let report = Progress { extent, ..Progress::keepalive(item.fid, item.cookie) };
                self.call(client, Call::Progress(report), Continuation::Ignore);
            }
            self.orphan_later(number);
            return Ok(());
        }

        // This is the child's last step. It completes its request unless it has been killed first.
        let Some(Orphan { mut attempt, until, .. }) = self.orphans.remove(&number) else { return Ok(()) };
        // A child that cannot read its file blocks until it is killed.
        let blocked = item.action == Action::Archive && self.blocks_archive(item.fid);
        if now < until && !restores_nowhere && !blocked {
            Exemption::WorkOfOrphanedChild.count();
            if item.action != Action::Restore {
                self.record_unstoppable_write(item.fid, Exemption::FileLostToOrphanedChild);
            }
            if attempt.error == 0 {
                attempt.error = self.copy(&attempt)?;
            }
            let fid = if attempt.error == 0 { volatile.unwrap_or(item.fid) } else { item.fid };
            let is_archive = item.action == Action::Archive;
            let errno = if is_archive { self.archive_error(fid, attempt.error) } else { attempt.error };
            let end = end_of(&item, fid, errno, attempt.data_version);
            self.note(format_args!(
                "an orphaned child completes {} with status {}",
                item.key(),
                attempt.error
            ));
            let failed = attempt.error != 0;
            self.call(client, Call::CopyEnd(end), Continuation::OrphanEnded { key: item.key(), failed });
        }

        let open_file = if attempt.has_file_lease { Some(item.fid) } else { volatile };
        if let Some(fid) = open_file {
            // Close the file late enough that the completion reaches the MDT first.
            self.after(
                super::scenario::SECOND,
                Task::Call { client, call: Call::Close { fid }, then: Continuation::Ignore },
            );
        }
        Ok(())
    }

    /// Records the MDT's reply to a completion from an orphaned child.
    pub(super) fn orphan_ended(
        &mut self,
        key: coordinatool_hsm_protocol::action::RequestKey,
        failed: bool,
        errno: i32,
    ) {
        self.report.orphan_ends += u64::from(errno == 0);
        if failed || errno == EBUSY {
            self.excuse_request(key, Exemption::FailedOnMover);
        }
    }
}
