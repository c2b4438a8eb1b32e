//! Fault injection for the HSM simulator.

use coordinatool_hsm_protocol::message::Lock;
use coordinatool_sim_common::violation::Result;
use lustre_sim::mdt::FsEvent;

use super::operator::ClientCommand;
use super::redis::Loss;
use super::scenario::SECOND;
use super::tasks::Task;
use super::world::{Owner, World};

impl World {
    /// Injects one random fault and schedules the next.
    pub(super) fn fault(&mut self) -> Result {
        if self.faults_over {
            return Ok(());
        }
        let delay = 1 + self.rng.below(2 * self.scenario.fault_every);
        self.after(delay, Task::Fault);

        // Keep the numbers in this `match` as they are. Changing one changes the faults of every seed.
        match self.rng.below(20) {
            10 => self.pause_mover(),
            16 | 17 => self.lose_redis()?,
            18 | 19 => self.stop_at_renewal = true,
            11 => self.set_clock(),
            12 => self.crash_unsynced = true,
            13 => self.slow_until = self.now + self.quirk_rng.between(5, 60) * SECOND,

            // A periodic status query, as from a cron job.
            14 | 15 if self.scenario.watch.unaided => self.after(0, Task::Operator(ClientCommand::Status)),
            14 => self.after(0, Task::Operator(ClientCommand::Requeue)),
            15 => {
                // Crash the daemon just before it would acknowledge the queued requests.
                self.crash_unsynced = true;
                self.after(0, Task::Operator(ClientCommand::Requeue));
            }

            // Processes and connections fail.
            0 => self.end_daemon(false)?,
            1 => self.end_daemon(true)?,
            2 | 3 => {
                let mover = self.rng.below(self.movers.len() as u64) as usize;
                self.crash_mover(mover)?;
            }
            4 | 5 => self.cut_link(),
            6 => self.restart_mdt(),
            7 => self.deliver_twice = true,

            8 => {
                self.after(0, Task::Operator(ClientCommand::Lock(Lock::Locked)));
                let delay = self.rng.below(30 * SECOND);
                self.after(delay, Task::Operator(ClientCommand::Lock(Lock::Unlocked)));
            }
            _ => self.after(0, Task::Operator(ClientCommand::Status)),
        }
        Ok(())
    }

    fn cut_link(&mut self) {
        let links: Vec<_> = self
            .movers
            .iter()
            .enumerate()
            .flat_map(|(n, m)| m.links.values().map(move |link| (n, *link)))
            .collect();
        let Some((mover, link)) = self.rng.pick(&links).copied() else { return };
        self.report.cut_busy += u64::from(self.movers.get(mover).is_some_and(|m| !m.attempts.is_empty()));
        // One end may take a long time to detect the failure.
        let c_library = self.movers.get(mover).is_some_and(|m| m.plan.c_library);
        let notice = |rng: &mut coordinatool_sim_common::rng::Rng| {
            if !c_library && rng.one_in(3) { rng.below(120 * SECOND) } else { rng.below(SECOND) }
        };
        let peer = notice(&mut self.rng);
        let daemon = notice(&mut self.rng);
        self.note(format_args!("the connection {link:?} of mover{mover} is cut"));
        self.report.late_pieces += self.net.cut(self.now, link, peer, daemon);
    }

    pub(super) fn restart_mdt(&mut self) {
        let mdt = self.rng.below(u64::from(self.scenario.mdts)) as u32;
        let Some(state) = self.fs.mdts().get(mdt as usize).filter(|m| m.is_up()) else { return };
        let memory: Vec<(u32, u64)> = state.running().map(|r| (mdt, r.record.cookie)).collect();
        self.report.mdt_restart_busy += u64::from(!memory.is_empty());
        self.forgotten.extend(memory);
        self.note(format_args!("MDT{mdt} goes down"));
        self.mdt_event(FsEvent::StopMdt(mdt));
        let delay = self.rng.between(SECOND, 30 * SECOND);
        if self.quirk_rng.one_in(2) {
            self.after(delay - SECOND / 1000, Task::StopMovers { mdt });
        }
        self.after(delay, Task::MdtStart { mdt });
    }

    /// Evicts random movers, as a restarting MDT evicts clients that miss recovery. Their calls to that MDT
    /// fail with EIO.
    pub(super) fn evict_movers(&mut self, mdt: u32) {
        for mover in 0..self.movers.len() {
            if !self.eviction_rng.one_in(4) {
                continue;
            }
            let Some(state) = self.movers.get(mover) else { continue };
            let client = state.client;
            let busy = !state.attempts.is_empty();
            self.report.evicted_busy += u64::from(busy);
            self.note(format_args!("MDT{mdt} evicts mover{mover}"));
            self.mdt_event(FsEvent::Evict { client, mdt: Some(mdt) });
        }
    }

    /// Ends fault injection and restarts all components. Every request must complete from here on.
    pub(super) fn end_faults(&mut self) -> Result {
        self.note(format_args!("fault injection ends"));
        self.faults_over = true;

        // Undo the faults that are still in effect.
        self.redis_back(Loss::Nothing);
        self.crash_unsynced = false;
        self.stop_at_renewal = false;
        self.lose_host_soon = false;
        self.slow_until = 0;
        self.archives.open();
        self.movers.iter_mut().for_each(|mover| mover.paused_until = 0);

        self.after(0, Task::DaemonStart);
        for mover in 0..self.movers.len() {
            self.after(0, Task::MoverStart { mover });
        }

        // The operator unlocks dispatch and undoes earlier commands. Then the users read their files.
        if self.scenario.watch.long_lock {
            self.after(5 * SECOND, Task::Operator(ClientCommand::Lock(Lock::Locked)));
        }
        self.after(self.unlock_after(), Task::Operator(ClientCommand::Lock(Lock::Unlocked)));
        if !self.unaided() {
            self.after(45 * SECOND, self.catch_up());
        }
        self.after(50 * SECOND, Task::Orders);
        self.after(SECOND, Task::Space);
        for file in 0..self.users.len() {
            self.after(60 * SECOND, Task::User { file });
        }

        // Schedule a late event so that the clock reaches the end of the run. Movers without leases send
        // nothing once all work is done.
        self.after(91 * SECOND, Task::Operator(ClientCommand::Status));

        // TCP keepalive detects the half-open connections of dead movers.
        for (link, owner) in &self.link_owner {
            if matches!(*owner, Owner::Mover { mover, incarnation, .. } if !self.lives(mover, incarnation)) {
                self.net.cut(self.now, *link, SECOND, SECOND);
            }
        }
        Ok(())
    }
}
