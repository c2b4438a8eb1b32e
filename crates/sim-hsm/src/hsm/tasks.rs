//! The scheduled events of the HSM simulator and their dispatch.

use coordinatool_hsm_core::Event;
use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_hsm_protocol::lustre_call::LustreCall;
use coordinatool_sim_common::network::{Arrival, End, LinkId};
use coordinatool_sim_common::violation::Result;
use lustre_sim::mdt::{self, Call, CallId, ClientId, Cred, FsEvent};
use lustreapi_sys::Fid;

use super::Exemption;
use super::daemon::Daemon;
use super::operator::ClientCommand;
use super::redis::Loss;
use super::scenario::SECOND;
use super::world::World;

/// A scheduled event.
#[derive(Debug)]
pub(super) enum Task {
    /// A call reaches the MDT.
    Call {
        client: ClientId,
        call: Call,
        then: Continuation,
    },
    /// An MDT's reply reaches the caller.
    Answer {
        then: Continuation,
        result: Result<mdt::Answer, mdt::Errno>,
    },
    /// Bytes reach the daemon's end of the pipe.
    Pipe {
        boot: u64,
        bytes: Vec<u8>,
    },
    /// A sync of the store completes.
    Sync {
        boot: u64,
    },
    /// The daemon crashes with unsynced changes.
    Crash {
        boot: u64,
    },
    DaemonStart,
    /// The daemon retries its registration with the MDTs.
    Register {
        boot: u64,
    },
    /// The daemon's probe of a silent peer completes.
    Probed {
        boot: u64,
        link: LinkId,
    },
    MoverStart {
        mover: usize,
    },
    /// A mover's name lookup completes.
    Resolved {
        mover: usize,
        incarnation: u64,
    },
    /// A mover's connection attempt completes.
    Connecting {
        mover: usize,
        incarnation: u64,
        conn: u64,
    },
    /// A copytool thread executes its next step.
    Step {
        mover: usize,
        incarnation: u64,
        attempt: u64,
    },
    /// An orphaned copytool child executes its next step.
    Orphan {
        number: u64,
    },
    /// A user acts on a file.
    User {
        file: usize,
    },
    /// The operator runs a C-compatible client command.
    Operator(ClientCommand),
    /// An operator sends a command such as drain or cancel.
    Orders,
    /// The daemon reconciles its queue with a listing from the MDTs.
    Compare,
    Fault,
    /// An MDT finishes restarting.
    MdtStart {
        mdt: u32,
    },
    /// The movers that have requests of an MDT are paused.
    StopMovers {
        mdt: u32,
    },
    /// The host of the daemon and redis loses power.
    LoseHost,
    Cut {
        link: LinkId,
    },
    /// An arrival that was deferred while its mover was paused.
    Frozen {
        link: LinkId,
        arrival: Arrival,
    },
    /// The redis server returns after an outage.
    RedisBack {
        loss: Loss,
    },
    /// Periodic redis maintenance is due.
    MaintainRedis,
    /// The result of an owner lookup or a locator query reaches the daemon.
    Found {
        boot: u64,
        event: Event,
    },
    /// The daemon receives the file system usage.
    Space,
    /// An archive becomes unwritable.
    CloseArchive,
    /// Fault injection ends.
    EndFaults,
}

/// Identifies the caller and purpose of an MDT call, so that the reply can be routed. Its `Debug` output is
/// part of the fingerprint.
#[derive(Debug, Clone)]
pub(super) enum Continuation {
    /// The daemon completes a request itself.
    DaemonEnd { boot: u64, key: RequestKey },
    /// The daemon makes another Lustre call.
    DaemonCall { boot: u64, call: LustreCall },
    /// The daemon ends the registration that a killed process has left on its mount.
    Unregistered { boot: u64 },
    /// The daemon registers as a copytool.
    Registered { boot: u64 },
    /// A mover begins an action.
    Begun { mover: usize, incarnation: u64, attempt: u64 },
    /// A mover creates a volatile file.
    Volatile { mover: usize, incarnation: u64, attempt: u64 },
    /// A mover reads a file that it archives.
    Readable { mover: usize, incarnation: u64, attempt: u64 },
    /// A mover reports progress.
    Progress { mover: usize, incarnation: u64, attempt: u64 },
    /// A mover completes an action.
    Ended { mover: usize, incarnation: u64, attempt: u64 },
    /// An orphaned child completes an action.
    OrphanEnded { key: RequestKey, failed: bool },
    /// A mover completes a cancel.
    CancelEnded { mover: usize, incarnation: u64, item: Box<ActionItem> },
    /// A user creates a file.
    Created { file: usize },
    /// A user reads a file and may block on its restore.
    Read { file: usize, fid: Fid },
    /// A user writes to a file.
    Wrote { fid: Fid },
    /// A user requests a remove.
    RemoveRequested { fid: Fid },
    /// The reply is ignored.
    Ignore,
}

impl World {
    /// Returns the time at which the task's mover resumes, if that mover is paused.
    fn frozen_until(&self, task: &Task) -> Option<u64> {
        let mover = match task {
            Task::Resolved { mover, .. }
            | Task::Connecting { mover, .. }
            | Task::Step { mover, .. }
            | Task::Answer {
                then:
                    Continuation::Begun { mover, .. }
                    | Continuation::Volatile { mover, .. }
                    | Continuation::Readable { mover, .. }
                    | Continuation::Progress { mover, .. }
                    | Continuation::Ended { mover, .. }
                    | Continuation::CancelEnded { mover, .. },
                ..
            } => *mover,
            _ => return None,
        };
        self.movers.get(mover).map(|mover| mover.paused_until).filter(|until| *until > self.now)
    }

    /// Performs a scheduled task.
    pub(super) fn perform(&mut self, task: Task) -> Result {
        if let Some(until) = self.frozen_until(&task) {
            self.after(until - self.now, task);
            return Ok(());
        }

        match task {
            Task::Frozen { link, arrival } => return self.arrival(link, End::Peer, arrival),

            // The registering daemon has died. The kernel would abort the registration instead of completing
            // it.
            Task::Call {
                then: Continuation::Registered { boot } | Continuation::Unregistered { boot },
                ..
            } if !self.is_daemon(boot) => {}
            // The call is lost with its process, which was still waiting for an MDT that may be down.
            Task::Call { then: Continuation::DaemonEnd { boot, .. }, .. } if !self.is_daemon(boot) => {
                self.report.ends_died += 1;
            }
            Task::Call { client, call, then: then @ Continuation::DaemonEnd { key, .. } }
                if !self.is_up(key.fid) =>
            {
                self.after(SECOND / 4, Task::Call { client, call, then });
            }

            // Any other call reaches the MDT.
            Task::Call { client, call, then } => {
                if matches!(then, Continuation::Unregistered { .. }) {
                    self.stale_pipe = None;
                }
                self.calls += 1;
                let id = CallId(self.calls);
                self.note(format_args!("client {}: {call:?}", client.0));
                self.waiting.insert(id, then);
                let event = FsEvent::Call { id, client, cred: Cred::root(), call };
                self.mdt_event(event);
            }
            Task::Answer { then, result } => return self.answer(then, result),
            Task::Pipe { boot, bytes } if self.is_daemon(boot) => self.read_frame(&bytes)?,
            Task::Pipe { bytes, .. } => self.lost_in_the_pipe(&bytes),
            Task::Sync { boot } => {
                self.sync_planned = false;
                if self.is_daemon(boot) {
                    self.with_daemon(Daemon::sync)?;
                    self.note(format_args!("daemon: synced"));
                }
            }

            // Drop tasks for a process that has exited.
            Task::Crash { boot } | Task::Register { boot } | Task::Probed { boot, .. }
                if !self.is_daemon(boot) => {}
            Task::Resolved { mover, incarnation }
            | Task::Connecting { mover, incarnation, .. }
            | Task::Step { mover, incarnation, .. }
                if !self.lives(mover, incarnation) => {}

            // Tasks of the daemon.
            Task::Crash { .. } => return self.end_daemon(false),
            Task::DaemonStart => return self.start_daemon(),
            Task::Register { boot } => self.register(boot),
            Task::Probed { link, .. } => {
                if self.daemon.as_ref().is_some_and(|daemon| daemon.has_connection(link))
                    && self.net.is_cut(link)
                {
                    self.with_daemon(|daemon, clock| daemon.lost(clock, link))?;
                    self.note(format_args!("daemon: the peer of {link:?} is dead"));
                }
            }

            // Tasks of the movers.
            Task::MoverStart { mover } => return self.start_mover(mover),
            Task::Resolved { mover, .. } => {
                return self.shim(mover, coordinatool_hsm_protocol::shim::Event::Resolved { servers: 1 });
            }
            Task::Connecting { mover, incarnation, conn } => {
                return self.connecting(mover, incarnation, conn);
            }
            Task::Step { mover, attempt, .. } => return self.step(mover, attempt),
            Task::Orphan { number } => return self.orphan_step(number),

            // Tasks of users and operators.
            Task::User { file } => self.user(file),
            Task::Operator(command) => return self.run_command(command),
            Task::Compare => return self.compare(),
            Task::Orders => return self.run_orders(),

            // Faults, and events in the daemon's environment.
            Task::Fault => return self.fault(),
            Task::MdtStart { mdt } => {
                self.note(format_args!("MDT{mdt} is up"));
                self.evict_movers(mdt);
                self.mdt_event(FsEvent::StartMdt(mdt));
            }
            Task::LoseHost => return self.lose_host(),
            Task::StopMovers { mdt } => self.stop_movers_of(mdt),
            Task::Cut { link } => {
                let notice = self.quirk_rng.below(SECOND / 10);
                self.closed_by_mover.remove(&link);
                self.report.late_pieces += self.net.cut(self.now, link, notice, notice);
            }
            Task::Found { boot, event } => return self.notify_daemon(boot, event),
            Task::RedisBack { loss } => self.redis_back(loss),
            Task::MaintainRedis => return self.maintain_redis(),
            Task::Space => return self.measure_space(),
            Task::CloseArchive => self.close_archive(),
            Task::EndFaults => return self.end_faults(),
        }
        Ok(())
    }

    /// Returns whether daemon process number `boot` is still running.
    fn is_daemon(&self, boot: u64) -> bool {
        self.daemon.as_ref().is_some_and(|daemon| daemon.boot == boot)
    }

    /// Returns whether a file's MDT is up.
    pub(super) fn is_up(&self, fid: Fid) -> bool {
        let index = mdt::mdt_index_of(fid).unwrap_or(0) as usize;
        self.fs.mdts().get(index).is_none_or(|mdt| mdt.is_up())
    }

    /// Passes an MDT's reply to the process that made the call.
    fn answer(&mut self, then: Continuation, result: Result<mdt::Answer, mdt::Errno>) -> Result {
        let errno = result.as_ref().err().map_or(0, |errno| i32::from(errno.0));
        match then {
            // Replies to the daemon's calls.
            Continuation::DaemonEnd { boot, key } => {
                self.notify_daemon(boot, Event::LustreEnded { key, errno })?
            }
            Continuation::DaemonCall { boot, call } => {
                if let (LustreCall::Request { item, .. }, Err(_)) = (&call, &result) {
                    // The daemon is not at fault if the MDT rejects a resubmitted request.
                    self.excuse_request(item.key(), Exemption::ResubmissionRejected);
                }
                let answer = super::service::answer_of(&call, result);
                self.notify_daemon(boot, Event::LustreAnswered(answer))?;
                if let LustreCall::Released { key, .. } = call {
                    self.check_no_false_loss(key.fid)?;
                }
            }
            Continuation::Unregistered { boot } => self.register(boot),
            // No MDT was up, or the old registration still existed. The daemon retries.
            Continuation::Registered { boot } if errno != 0 => {
                self.after(SECOND, Task::Register { boot });
            }

            // Replies to a mover's calls. A reply is lost if the mover has restarted since the call.
            Continuation::Begun { mover, incarnation, attempt } if self.lives(mover, incarnation) => {
                let version = match result {
                    Ok(mdt::Answer::DataVersion(version)) => version,
                    _ => 0,
                };
                self.resume_attempt(mover, attempt, errno, |attempt| attempt.data_version = version);
            }
            Continuation::Volatile { mover, incarnation, attempt } if self.lives(mover, incarnation) => {
                let fid = match result {
                    Ok(mdt::Answer::Fid(fid)) => Some(fid),
                    _ => None,
                };
                return self.volatile(mover, attempt, fid);
            }
            Continuation::Readable { mover, incarnation, attempt } if self.lives(mover, incarnation) => {
                self.resume_attempt(mover, attempt, errno, |attempt| attempt.readable = true);
            }
            Continuation::Progress { mover, incarnation, attempt } if self.lives(mover, incarnation) => {
                self.resume_attempt(mover, attempt, errno, |_| {});
            }
            Continuation::Ended { mover, incarnation, attempt } if self.lives(mover, incarnation) => {
                return self.ended(mover, attempt, errno);
            }
            Continuation::CancelEnded { mover, incarnation, item } if self.lives(mover, incarnation) => {
                return self.cancel_ended(mover, &item);
            }

            // Replies to the calls of users and of orphaned children.
            Continuation::Created { file } => {
                if let Ok(mdt::Answer::Fid(fid)) = result {
                    self.created(file, fid);
                }
            }
            Continuation::OrphanEnded { key, failed } => self.orphan_ended(key, failed, errno),
            Continuation::Read { file, fid } => self.read_finished(file, fid, errno)?,
            _ => {}
        }
        Ok(())
    }
}
