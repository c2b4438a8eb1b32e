//! Drives the life cycle of the simulated daemon (start, registration, stop and crash) and executes its
//! outputs.

use coordinatool_base::time::Now;
use coordinatool_hsm_core::{Effect, Event};
use coordinatool_hsm_protocol::action::Action;
use coordinatool_hsm_protocol::lustre_call::{FileState, LustreAnswer, LustreCall};
use coordinatool_hsm_store::embedded::EmbeddedStore;
use coordinatool_hsm_store::journal::JournalOptions;
use coordinatool_hsm_store::memory_disk::Crash;
use coordinatool_sim_common::network::{End, LinkId};
use coordinatool_sim_common::violation::{GeneralCheck, Result};
use lustre_sim::mdt::{self, Call};

use super::Exemption;
use super::copytool::mdt_action;
use super::daemon::{Daemon, Output};
use super::redis::{Backend, Redis};
use super::scenario::SECOND;
use super::tasks::{Continuation, Task};
use super::world::{DAEMON, World};
use crate::stale_pipe::StalePipe;

/// Converts a Lustre call of the daemon to a call of the MDT model.
pub(crate) fn mdt_call(call: &LustreCall) -> Call {
    match call {
        LustreCall::KeepAlive { key, .. } => Call::Progress(mdt::Progress::keepalive(key.fid, key.cookie)),
        LustreCall::State { key, .. } | LustreCall::Released { key, .. } => Call::StateGet { fid: key.fid },
        LustreCall::Logged { key, .. } => Call::CurrentAction { fid: key.fid },
        LustreCall::Request { item, .. } => {
            let extent = mdt::Extent { offset: item.extent_offset, length: item.extent_length };
            Call::Request(mdt::UserRequest {
                action: mdt_action(item.action),
                archive_id: item.archive_id,
                flags: item.flags,
                items: vec![(item.fid, extent)],
                data: item.data.to_vec(),
            })
        }
    }
}

fn hsm_action(action: mdt::Action) -> Option<Action> {
    match action {
        mdt::Action::Archive => Some(Action::Archive),
        mdt::Action::Restore => Some(Action::Restore),
        mdt::Action::Remove => Some(Action::Remove),
        mdt::Action::Cancel => None,
    }
}

/// Converts a reply of the MDT model to the daemon's reply type.
pub(crate) fn answer_of(call: &LustreCall, result: Result<mdt::Answer, mdt::Errno>) -> LustreAnswer {
    match (call, result) {
        (call, Err(errno)) => call.answer(i32::from(errno.0)),
        (LustreCall::State { key, number }, Ok(mdt::Answer::State(state))) => {
            let state = FileState { states: state.flags, archive_id: state.archive_id };
            LustreAnswer::State { key: *key, number: *number, state: Ok(state) }
        }
        (LustreCall::Released { key, number }, Ok(mdt::Answer::State(state))) => {
            let released = state.flags & lustreapi_sys::abi::HS_RELEASED != 0;
            LustreAnswer::Released { key: *key, number: *number, released: Ok(released.then(String::new)) }
        }
        (LustreCall::Logged { key, number }, Ok(mdt::Answer::Action(current))) => LustreAnswer::Logged {
            key: *key,
            number: *number,
            logged: Ok(current.action.and_then(hsm_action)),
        },
        (call, Ok(_)) => call.answer(0),
    }
}

impl World {
    /// Calls `act` on the daemon if it is running.
    pub(super) fn with_daemon(&mut self, act: impl FnOnce(&mut Daemon, Now) -> Result) -> Result {
        let clock = self.clock();
        self.daemon.as_mut().map_or(Ok(()), |daemon| act(daemon, clock))
    }

    /// Passes an event to the daemon if process number `boot` is still running.
    pub(super) fn notify_daemon(&mut self, boot: u64, event: Event) -> Result {
        self.with_daemon(|daemon, clock| if daemon.boot == boot { daemon.feed(clock, event) } else { Ok(()) })
    }

    /// Carries out an output of the daemon.
    pub(super) fn daemon_output(&mut self, output: Output) -> Result {
        let boot = self.boots;
        match output {
            // Outputs for the daemon's connections.
            Output::Send(link, bytes) => self.net.send(self.now, link, End::Daemon, &bytes),
            Output::Close(link) => {
                self.net.close(self.now, link, End::Daemon);
                self.with_daemon(|daemon, clock| daemon.lost(clock, link))?;
            }
            Output::Effect(Effect::Probe { conn }) => {
                let delay = self.rng.below(3 * SECOND);
                self.after(delay, Task::Probed { boot, link: LinkId(conn.0) });
            }

            // Calls to Lustre and to the locator.
            Output::Effect(Effect::EndAtLustre { item, errno }) => {
                self.check_daemon_completion(&item, errno)?;
                self.excuse_if_unwanted(&item);
                let end = super::copytool::end_of(&item, item.fid, errno, 0);
                let mut delay = self.rng.below(2_000_000);
                if self.now < self.slow_until {
                    delay += self.quirk_rng.below(40 * SECOND);
                }
                let then = Continuation::DaemonEnd { boot, key: item.key() };
                self.after(delay, Task::Call { client: DAEMON, call: Call::CopyEnd(end), then });
            }
            Output::Effect(Effect::AskLustre(call)) => {
                self.call(DAEMON, mdt_call(&call), Continuation::DaemonCall { boot, call });
            }
            Output::Effect(Effect::LookUp { keys, wanted }) => self.look_up(boot, keys, wanted),
            Output::Effect(Effect::Locate(sought)) => self.locate(boot, sought),

            Output::Effect(Effect::Operator { reply, .. }) => self.order_answered(&reply),
            Output::Effect(other) => {
                return Err(GeneralCheck::NoUnexpectedError
                    .violated(format!("unexpected effect from the daemon: {other:?}")));
            }
        }
        Ok(())
    }

    /// Starts the daemon, unless it is running.
    pub(super) fn start_daemon(&mut self) -> Result {
        if self.daemon.is_some() {
            return Ok(());
        }
        if self.redis.as_ref().is_some_and(|redis| redis.is_down()) {
            // The daemon cannot start without its store.
            self.after(SECOND, Task::DaemonStart);
            return Ok(());
        }

        self.boots += 1;
        let clock = self.clock();
        // Use small segments, so that the journal rotates and compacts.
        let options = JournalOptions { segment_bytes: 16 << 10, seed: self.seed ^ self.boots };
        let store = match self.redis.take() {
            Some(redis) => Some(Backend::Redis(redis)),
            None if self.scenario.store => {
                Some(Backend::Embedded(Box::new(EmbeddedStore::on(std::mem::take(&mut self.disk), options))))
            }
            None => None,
        };

        // The new process must have every request that was acknowledged, unless redis has lost it.
        let mut daemon = Daemon::start(self.boots, &self.scenario.config, self.seed, clock, store)?;
        if daemon.redis().is_some_and(Redis::take_lost) {
            self.forget_with_redis();
        }
        self.check_recovery(&daemon)?;
        self.record_boot(daemon.keys());
        self.daemon = Some(daemon);
        self.sync_planned = false;
        let boots = self.boots;
        self.note(format_args!("daemon: started as process {boots}"));

        if self.stale_pipe.is_some() {
            // The daemon first unregisters all copytools that are still registered on its mount
            // (`lustre/src/kuc.rs`).
            self.call(DAEMON, Call::Unregister { receiver: 0 }, Continuation::Unregistered { boot: boots });
        } else {
            self.register(boots);
        }

        if self.boots > 1 && !self.unaided() {
            // The operator requeues requests that were lost between the pipe and the store, or by a daemon
            // without a store.
            let delay = self.rng.between(1, 5) * SECOND;
            self.after(delay, self.catch_up());
        }
        Ok(())
    }

    pub(super) fn register(&mut self, boot: u64) {
        self.call(
            DAEMON,
            Call::Register { receiver: 1, archives: Vec::new() },
            Continuation::Registered { boot },
        );
    }

    /// Lets a daemon that stops read the rest of its pipe.
    ///
    /// This follows `Term::stop` in `hsm-daemon/src/daemon/stop.rs`, which closes the store only after
    /// `Copytool::stop` in `lustre/src/kuc.rs` has unregistered and read the pipe until it is empty.
    fn drain_pipe(&mut self) -> Result {
        let Some(boot) = self.daemon.as_ref().map(|daemon| daemon.boot) else { return Ok(()) };
        for frame in self.take_unread_frames(boot) {
            self.read_frame(&frame)?;
            self.settle()?;
        }
        Ok(())
    }

    /// Stops the daemon cleanly or crashes it, and schedules its restart.
    pub(super) fn end_daemon(&mut self, cleanly: bool) -> Result {
        if cleanly {
            self.drain_pipe()?;
        }

        let Some(mut daemon) = self.daemon.take() else { return Ok(()) };
        self.forget_completed(std::mem::take(&mut daemon.ended));
        if !cleanly {
            self.excuse_not_durable(&daemon);
        }
        if !self.scenario.store {
            self.must_survive.iter().for_each(|_| Exemption::VisibleRequestWithoutStore.count());
            self.must_survive.clear();
        }
        self.report.behind_at_end += u64::from(daemon.redis().is_some_and(|redis| redis.is_behind()));
        let counters = daemon.core.counters();
        self.count(&counters);
        self.report.ends_left += counters.ending * u64::from(self.scenario.store);
        let queued = counters.pending.iter().any(|n| *n > 0);
        let running = counters.running.iter().any(|n| *n > 0);
        for attempt in self.movers.iter_mut().flat_map(|m| m.attempts.values_mut()) {
            attempt.cancel_acked |= attempt.cannot_cancel;
        }
        let clock = self.clock();
        if cleanly {
            self.report.stop_with_work += u64::from(queued || running);
            self.keep(daemon.stop(clock)?);
        } else {
            self.report.crash_with_queued += u64::from(queued);
            self.report.crash_with_running += u64::from(running);
            self.report.crash_with_unsynced += u64::from(daemon.unsynced());
            self.keep(daemon.leave());
            let seed = self.rng.next_u64();
            let how = match self.rng.below(3) {
                0 => Crash::Process,
                1 => Crash::Nothing,
                _ => Crash::Torn(seed),
            };
            self.disk.crash(how);
        }
        self.note(format_args!("daemon: {}", if cleanly { "stopped" } else { "crashed" }));
        let links: Vec<LinkId> = self.link_owner.keys().copied().collect();
        for link in links {
            let delay = self.rng.below(SECOND);
            self.net.cut(self.now, link, delay, 0);
        }

        if !cleanly && !self.fs.behaviour().close_deregisters {
            self.stale_pipe.get_or_insert(StalePipe::Closed);
        }
        if self.stale_pipe.is_none() {
            self.call(DAEMON, Call::Unregister { receiver: 1 }, Continuation::Ignore);
        }
        let delay = self.rng.between(SECOND / 100, 8 * SECOND);
        self.after(delay, Task::DaemonStart);
        Ok(())
    }
}
