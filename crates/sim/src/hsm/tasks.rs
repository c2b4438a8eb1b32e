//! What is planned to happen, and who is told when it does.

use coordinatool_hsm_core::Event;
use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_hsm_protocol::lustre_call::LustreCall;
use lustre_sim::mdt::{self, Call, CallId, ClientId, Cred, FsEvent};
use lustreapi_sys::Fid;

use super::daemon::Daemon;
use super::operator::ClientCommand;
use super::redis::Loss;
use super::scenario::SECOND;
use super::world::World;
use crate::network::{Arrival, End, LinkId};

/// Something that is going to happen.
#[derive(Debug)]
pub(super) enum Task {
    /// A call reaches the MDT.
    Call { client: ClientId, call: Call, then: Then },
    /// An answer reaches its caller.
    Answer { then: Then, result: Result<mdt::Answer, mdt::Errno> },
    /// Bytes reach the daemon's end of the pipe.
    Pipe { boot: u64, bytes: Vec<u8> },
    /// The disk has synced.
    Sync { boot: u64 },
    /// The daemon dies, with changes that wait for the disk.
    Crash { boot: u64 },
    /// The daemon starts.
    DaemonStart,
    /// The daemon registers again.
    Register { boot: u64 },
    /// The daemon has found out about a silent peer.
    Probed { boot: u64, link: LinkId },
    /// A mover starts.
    MoverStart { mover: usize },
    /// A mover's name lookup or connection attempt ends.
    Resolved { mover: usize, life: u64 },
    /// A mover's connection attempt ends.
    Connecting { mover: usize, life: u64, conn: u64 },
    /// A copytool's thread goes on.
    Step { mover: usize, life: u64, attempt: u64 },
    /// A child of a copytool that is dead goes on.
    Orphan { number: u64 },
    /// A user does something to a file.
    User { file: usize },
    /// The operator does something.
    Operator(ClientCommand),
    /// An operator gives an order.
    Orders,
    /// What the MDTs list is compared with what the daemon has.
    Compare,
    /// Something goes wrong.
    Fault,
    /// An MDT is up again.
    MdtStart { mdt: u32 },
    /// Movers that have work of an MDT are stopped for a while.
    StopMovers { mdt: u32 },
    /// The host of the daemon and its redis loses its power.
    LoseHost,
    /// A connection breaks.
    Cut { link: LinkId },
    /// A mover is stopped until then: this is what comes to it meanwhile.
    Frozen { link: LinkId, arrival: Arrival },
    /// The redis server is back.
    RedisBack { loss: Loss },
    /// The store on the redis server is looked after.
    Tend,
    /// The daemon learns whose file it is, or where it lies.
    Found { boot: u64, event: Event },
    /// The daemon learns how full the file system is.
    Space,
    /// An archive is full from now on.
    CloseArchive,
    /// From now on nothing goes wrong any more.
    Calm,
}

/// Who waits for an answer of an MDT.
#[derive(Debug, Clone)]
pub(super) enum Then {
    /// The daemon, for the end of a request that it gave.
    DaemonEnd { boot: u64, key: RequestKey },
    /// The daemon, for another call.
    DaemonAsk { boot: u64, call: LustreCall },
    /// The daemon, for its registration.
    Registered { boot: u64 },
    /// A mover's begin.
    Begun { mover: usize, life: u64, attempt: u64 },
    /// A mover's volatile file.
    Volatile { mover: usize, life: u64, attempt: u64 },
    /// A mover's read of a file that it archives.
    Readable { mover: usize, life: u64, attempt: u64 },
    /// A mover's progress.
    Progress { mover: usize, life: u64, attempt: u64 },
    /// A mover's end.
    Ended { mover: usize, life: u64, attempt: u64 },
    /// The end of a child whose copytool is dead.
    OrphanEnded { key: RequestKey, failed: bool },
    /// A mover's end of a cancel.
    CancelEnded { mover: usize, life: u64, item: Box<ActionItem> },
    /// A user's new file.
    Created { file: usize },
    /// A user's blocked read.
    Read { file: usize, fid: Fid },
    /// A user's write.
    Wrote { fid: Fid },
    /// Nobody cares.
    Nobody,
}

impl World {
    /// When the mover's process runs again that a task is for, if it is stopped.
    fn frozen_until(&self, task: &Task) -> Option<u64> {
        let mover = match task {
            Task::Resolved { mover, .. }
            | Task::Connecting { mover, .. }
            | Task::Step { mover, .. }
            | Task::Answer {
                then:
                    Then::Begun { mover, .. }
                    | Then::Volatile { mover, .. }
                    | Then::Readable { mover, .. }
                    | Then::Progress { mover, .. }
                    | Then::Ended { mover, .. }
                    | Then::CancelEnded { mover, .. },
                ..
            } => *mover,
            _ => return None,
        };
        self.movers.get(mover).map(|mover| mover.paused_until).filter(|until| *until > self.now)
    }

    pub(super) fn perform(&mut self, task: Task) -> Result<(), String> {
        if let Some(until) = self.frozen_until(&task) {
            self.after(until - self.now, task);
            return Ok(());
        }
        match task {
            Task::Frozen { link, arrival } => return self.arrival(link, End::Peer, arrival),
            // Whoever wanted to register is dead: the kernel would end that registration, not make it after its end.
            Task::Call { then: Then::Registered { boot }, .. } if !self.is_daemon(boot) => {}
            // The call died with its process: it waited for the MDT, which may be down.
            Task::Call { then: Then::DaemonEnd { boot, .. }, .. } if !self.is_daemon(boot) => {
                self.report.ends_died += 1;
            }
            Task::Call { client, call, then: then @ Then::DaemonEnd { key, .. } } if !self.is_up(key.fid) => {
                self.after(SECOND / 4, Task::Call { client, call, then });
            }
            Task::Call { client, call, then } => {
                self.calls += 1;
                let id = CallId(self.calls);
                self.note(format_args!("client {}: {call:?}", client.0));
                self.waiting.insert(id, then);
                let event = FsEvent::Call { id, client, cred: Cred::root(), call };
                self.mdt_event(event);
            }
            Task::Answer { then, result } => return self.answer(then, result),
            Task::Pipe { boot, bytes } if self.is_daemon(boot) => {
                self.with_daemon(|daemon, clock| daemon.read_pipe(clock, &bytes))?;
                self.note(format_args!("daemon: {} bytes from the pipe", bytes.len()));
            }
            Task::Pipe { bytes, .. } => self.lost_in_the_pipe(&bytes),
            Task::Sync { boot } => {
                self.sync_planned = false;
                if self.is_daemon(boot) {
                    self.with_daemon(Daemon::sync)?;
                    self.note(format_args!("daemon: synced"));
                }
            }
            // Whom it was for is gone.
            Task::Crash { boot } | Task::Register { boot } | Task::Probed { boot, .. }
                if !self.is_daemon(boot) => {}
            Task::Resolved { mover, life }
            | Task::Connecting { mover, life, .. }
            | Task::Step { mover, life, .. }
                if !self.lives(mover, life) => {}
            Task::Crash { .. } => return self.end_daemon(false),
            Task::DaemonStart => return self.start_daemon(),
            Task::Register { boot } => self.register(boot),
            Task::Probed { link, .. } => {
                if self.daemon.as_ref().is_some_and(|daemon| daemon.knows(link)) && self.net.is_cut(link) {
                    self.with_daemon(|daemon, clock| daemon.gone(clock, link))?;
                    self.note(format_args!("daemon: the peer of {link:?} is dead"));
                }
            }
            Task::MoverStart { mover } => return self.start_mover(mover),
            Task::Resolved { mover, .. } => {
                return self.shim(mover, coordinatool_hsm_protocol::shim::Event::Resolved { servers: 1 });
            }
            Task::Connecting { mover, life, conn } => return self.connecting(mover, life, conn),
            Task::Step { mover, attempt, .. } => return self.step(mover, attempt),
            Task::Orphan { number } => return self.orphan_step(number),
            Task::User { file } => self.user(file),
            Task::Operator(command) => return self.run_command(command),
            Task::Compare => return self.compare(),
            Task::Orders => return self.run_orders(),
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
                self.report.late_pieces += self.net.cut(self.now, link, notice, notice);
            }
            Task::Found { boot, event } => return self.tell_daemon(boot, event),
            Task::RedisBack { loss } => self.redis_back(loss),
            Task::Tend => return self.tend_redis(),
            Task::Space => return self.measure_space(),
            Task::CloseArchive => self.close_archive(),
            Task::Calm => return self.calm_down(),
        }
        Ok(())
    }

    /// Whether this life of the daemon goes on.
    fn is_daemon(&self, boot: u64) -> bool {
        self.daemon.as_ref().is_some_and(|daemon| daemon.boot == boot)
    }

    /// Whether a file's MDT is up.
    fn is_up(&self, fid: Fid) -> bool {
        let index = mdt::mdt_index_of(fid).unwrap_or(0) as usize;
        self.fs.mdts().get(index).is_none_or(|mdt| mdt.is_up())
    }

    fn answer(&mut self, then: Then, result: Result<mdt::Answer, mdt::Errno>) -> Result<(), String> {
        let errno = result.as_ref().err().map_or(0, |errno| i32::from(errno.0));
        match then {
            Then::DaemonEnd { boot, key } => self.tell_daemon(boot, Event::LustreEnded { key, errno })?,
            Then::DaemonAsk { boot, call } => {
                if let (LustreCall::Request { item, .. }, Err(_)) = (&call, &result) {
                    // Whether the MDT takes it again is not the daemon's decision.
                    self.given_up.insert(item.key());
                }
                let answer = super::service::answer_of(&call, result);
                self.tell_daemon(boot, Event::LustreAnswered(answer))?;
                if let LustreCall::Released { key, .. } = call {
                    self.check_no_false_loss(key.fid)?;
                }
            }
            // No MDT was up, or the old registration was still there: the daemon tries again.
            Then::Registered { boot } if errno != 0 => {
                self.after(SECOND, Task::Register { boot });
            }
            Then::Begun { mover, life, attempt } if self.lives(mover, life) => {
                let version = match result {
                    Ok(mdt::Answer::DataVersion(version)) => version,
                    _ => 0,
                };
                self.go_on(mover, attempt, errno, |attempt| attempt.data_version = version);
            }
            Then::Volatile { mover, life, attempt } if self.lives(mover, life) => {
                let fid = match result {
                    Ok(mdt::Answer::Fid(fid)) => Some(fid),
                    _ => None,
                };
                return self.volatile(mover, attempt, fid);
            }
            Then::Readable { mover, life, attempt } if self.lives(mover, life) => {
                self.go_on(mover, attempt, errno, |attempt| attempt.readable = true);
            }
            Then::Progress { mover, life, attempt } if self.lives(mover, life) => {
                self.go_on(mover, attempt, errno, |_| {});
            }
            Then::Ended { mover, life, attempt } if self.lives(mover, life) => {
                return self.ended(mover, attempt, errno);
            }
            Then::CancelEnded { mover, life, item } if self.lives(mover, life) => {
                return self.cancel_ended(mover, &item);
            }
            Then::Created { file } => {
                if let Ok(mdt::Answer::Fid(fid)) = result {
                    self.created(file, fid);
                }
            }
            Then::OrphanEnded { key, failed } => self.orphan_ended(key, failed, errno),
            Then::Read { file, fid } => self.has_read(file, fid, errno)?,
            _ => {}
        }
        Ok(())
    }
}
