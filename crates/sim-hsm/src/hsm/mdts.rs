//! Connects the MDT model to the simulator: client mounts, calls and the effects of the MDTs.

use coordinatool_hsm_protocol::action::ActionItem;
use coordinatool_hsm_protocol::lustre_call::LustreCall;
use coordinatool_sim_common::violation::Result;
use lustre_sim::mdt::{self, Call, ClientId, FsEvent, Outcome};
use lustreapi_sys::Fid;
use lustreapi_sys::hal::ActionList;
use lustreapi_sys::kuc::{self, Frame};

use super::Exemption;
use super::scenario::SECOND;
use super::tasks::{Continuation, Task};
use super::world::{DAEMON, World};
use crate::stale_pipe::StalePipe;

impl World {
    /// Creates a client mount.
    pub(super) fn mount(&mut self, name: &str) -> ClientId {
        self.clients += 1;
        let client = ClientId(self.clients);
        let uuid = format!("{name}-{}", self.clients);
        self.mdt_event(FsEvent::Mount { client, uuid });
        client
    }

    /// Removes a client mount.
    pub(super) fn unmount(&mut self, client: ClientId) {
        self.mdt_event(FsEvent::Unmount { client });
    }

    /// Passes an event to the file system model.
    pub(super) fn mdt_event(&mut self, event: FsEvent) {
        let time = self.time();
        self.fs.handle(time, event, &mut self.fs_effects);
    }

    /// Schedules a call to an MDT. The call and its reply are each delayed randomly.
    pub(super) fn call(&mut self, client: ClientId, call: Call, then: Continuation) {
        let delay = self.rng.below(2_000_000);
        self.after(delay, Task::Call { client, call, then });
    }

    pub(super) fn mdt_effect(&mut self, effect: mdt::Effect) -> Result {
        match effect {
            mdt::Effect::Reply { id, result, .. } => {
                let Some(then) = self.waiting.remove(&id) else { return Ok(()) };
                self.note(format_args!("MDT: {then:?}: {result:?}"));
                self.check_completion_reply(&then)?;
                // The file contents change now, not when the user receives the reply.
                match (&then, &result) {
                    (Continuation::Wrote { fid }, Ok(_)) => self.new_content(*fid),
                    (Continuation::Created { .. }, Ok(mdt::Answer::Fid(fid))) => self.new_content(*fid),
                    (Continuation::RemoveRequested { fid }, Ok(_)) => self.record_user_remove(*fid),
                    _ => {}
                }
                if let Continuation::DaemonCall { call: LustreCall::State { key, .. }, .. } = &then {
                    self.record_state_query(*key);
                }

                let mut delay = self.rng.below(2_000_000);
                if matches!(then, Continuation::DaemonCall { .. }) && self.now < self.slow_until {
                    self.report.slow_answers += 1;
                    delay += self.quirk_rng.below(40 * SECOND);
                }
                self.after(delay, Task::Answer { then, result });
            }
            mdt::Effect::Deliver { delivery, client, frame } => {
                let boot =
                    if client == DAEMON { self.daemon.as_ref().map(|daemon| daemon.boot) } else { None };
                let outcome = match (self.stale_pipe, boot) {
                    (Some(StalePipe::Closed), _) => {
                        self.stale_pipe = Some(StalePipe::Discarding);
                        self.mdt_event(FsEvent::ReceiverGone { client, receiver: 1 });
                        Outcome::Failed(mdt::Errno::PIPE)
                    }
                    (Some(StalePipe::Discarding), _) => {
                        self.lost_in_the_pipe(&frame);
                        Outcome::Accepted
                    }
                    (None, None) => Outcome::Failed(mdt::Errno::PIPE),
                    (None, Some(boot)) => {
                        // Sometimes read the pipe slowly, so that a daemon crash can lose unread frames.
                        let slowest = if self.rng.one_in(8) { SECOND } else { 1_000_000 };
                        self.pipe_at = self.pipe_at.max(self.now) + self.rng.below(slowest);
                        let delay = self.pipe_at - self.now;
                        self.after(delay, Task::Pipe { boot, bytes: frame.to_vec() });
                        if std::mem::take(&mut self.deliver_twice) {
                            self.report.delivered_twice += 1;
                            Outcome::AnswerLost
                        } else {
                            Outcome::Accepted
                        }
                    }
                };
                self.note(format_args!("MDT: delivery of {} bytes: {outcome:?}", frame.len()));
                self.mdt_event(FsEvent::Delivered { delivery, outcome });
            }
            mdt::Effect::Shutdown { .. } => {}
            mdt::Effect::SwapLayouts { fid, volatile } => self.check_restore(fid, volatile)?,
            mdt::Effect::CopyData { .. } => unreachable!("no scenario undoes a restore"),
            mdt::Effect::DropData { fid } => self.check_release(fid)?,
            mdt::Effect::Destroyed { fid } => {
                self.contents.remove(&fid);
                self.released.remove(&fid);
            }
        }
        Ok(())
    }

    /// Passes a frame from the kernel's pipe to the daemon.
    pub(super) fn read_frame(&mut self, bytes: &[u8]) -> Result {
        self.with_daemon(|daemon, clock| daemon.read_pipe(clock, bytes))?;
        self.note(format_args!("daemon: {} bytes from the pipe", bytes.len()));
        Ok(())
    }

    /// Records the requests in a frame that a dead daemon's pipe held or discarded.
    pub(super) fn lost_in_the_pipe(&mut self, bytes: &[u8]) {
        if self.faults_over && self.unaided() {
            self.after(45 * SECOND, self.catch_up());
        }
        self.report.frames_lost += 1;
        let Ok(Some((Frame::ActionList(list), _))) = kuc::next_frame(bytes) else { return };
        let Ok(list) = ActionList::parse(list) else { return };
        for item in list.items.iter().filter_map(|item| ActionItem::from_list(&list, item)) {
            self.excuse_request(item.key(), Exemption::LostInPipe);
        }
    }

    fn new_content(&mut self, fid: Fid) {
        self.last_content += 1;
        self.contents.insert(fid, self.last_content);
    }
}
