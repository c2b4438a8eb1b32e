//! Connects the MDT model to the users and the daemons, and reconciles the daemons with its listing.

use std::collections::BTreeMap;

use coordinatool_hsm_core::adoption::{AdoptableRequests, AdoptionRule, SeenRecords, StoreOf};
use coordinatool_hsm_core::{Effect, Event, OperatorCommandId};
use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_sim_common::rng::Rng;
use coordinatool_sim_common::violation::GeneralCheck;
use lustre_sim::mdt::{
    self, Action, Answer, Call, ClientId, Cred, Errno, FileSystem, FsConfig, FsEvent, NewFile, Outcome,
    Params, RecordStatus, StateSet, Time, UserRequest,
};
use lustreapi_sys::Fid;
use lustreapi_sys::abi::{HS_ARCHIVED, HS_EXISTS};
use lustreapi_sys::hal::ActionList;
use lustreapi_sys::kuc::{self, Frame};

use super::Exemption;
use super::daemon::name_of;
use super::scenario::{FSNAME, MILLI, SECOND, Scenario};
use super::term::{Phase, TermTask};
use super::world::{START_WALL, Step, Task, World};
use crate::hsm::{answer_of, end_of, mdt_call};
use crate::listing::reconcile_steps;
use crate::model_file::ModelFile;
use crate::stale_pipe::StalePipe;

/// The id of the users' Lustre client. The client of each daemon uses the daemon's node number as its id.
const USERS: ClientId = ClientId(100);
pub const MOVERS: ClientId = ClientId(101);

/// The error with which a daemon fails a bound restore.
const ETIMEDOUT: i32 = 110;

pub struct Lustre {
    pub fs: FileSystem,
    effects: Vec<mdt::Effect>,
    files: Vec<UserFile>,
    /// The pipes that killed daemons have left, by node.
    pub stale_pipes: BTreeMap<usize, StalePipe>,
    rng: Rng,
}

struct UserFile {
    fid: Fid,
    /// The user's last request, and the number of earlier entries in the ledger.
    request: Option<(Action, usize)>,
    resubmission: Option<OwedResubmission>,
}

/// A daemon has failed a user's restore that was bound to a mover with the C library, and must submit it again.
#[derive(Clone, Copy)]
enum OwedResubmission {
    /// Each redis master since has had the restore and its mover.
    Stored(RequestKey),
    LostByRedis,
}

fn time(now: u64) -> Time {
    Time { mono: now, wall: START_WALL + (now / SECOND) as i64 }
}

fn client_of(node: usize) -> ClientId {
    ClientId(node as u32)
}

impl Lustre {
    pub fn new(seed: u64, scenario: &Scenario) -> Self {
        let params = Params { max_requests: 100, loop_period: 1, ..Params::default() };
        let behaviour = scenario.lustre.behaviour();
        let mut fs = FileSystem::new(FsConfig { mdts: 1, params, behaviour, ..FsConfig::default() }, time(0));
        let mut effects = Vec::new();
        let daemons = (0..scenario.daemons).map(|node| (client_of(node), name_of(node)));
        for (client, uuid) in daemons.chain([(USERS, "users".to_owned()), (MOVERS, "movers".to_owned())]) {
            fs.handle(time(0), FsEvent::Mount { client, uuid }, &mut effects);
        }
        Self {
            fs,
            effects,
            files: Vec::new(),
            stale_pipes: BTreeMap::new(),
            rng: Rng::stream(seed, "failover pipes"),
        }
    }
}

impl World {
    /// Creates a file, which may already have an archived copy.
    pub fn create_file(&mut self, is_archived: bool) {
        let Ok(Answer::Fid(fid)) = self.call(USERS, Call::Create { mdt: 0, file: NewFile::default() }) else {
            unreachable!("the MDT creates a file for root");
        };
        if is_archived {
            let set = StateSet { set: u64::from(HS_EXISTS | HS_ARCHIVED), clear: 0, archive_id: Some(1) };
            assert!(self.call(USERS, Call::StateSet { fid, set }).is_ok(), "root may set a file's state");
        }
        self.lustre.files.push(UserFile { fid, request: None, resubmission: None });
    }

    /// Makes a call that the MDT answers at once.
    pub fn call(&mut self, client: ClientId, call: Call) -> Result<Answer, Errno> {
        let Lustre { fs, effects, .. } = &mut self.lustre;
        let result = fs.call(time(self.now), client, &Cred::root(), call, effects);
        self.deliver_lists();
        result.unwrap_or_else(|| unreachable!("the simulator makes no blocking calls"))
    }

    /// Returns a file for the movers' checks.
    pub(crate) fn movers_file(&mut self, fid: Fid) -> ModelFile<'_> {
        ModelFile::new(&mut self.lustre.fs, &mut self.lustre.effects, time(self.now), MOVERS, fid)
    }

    pub fn tick_mdt(&mut self) {
        self.lustre.fs.handle(time(self.now), FsEvent::Tick, &mut self.lustre.effects);
        self.deliver_lists();
    }

    /// Writes the MDT's action lists to the daemons' pipes. A list is lost if its term ends before reading
    /// it.
    fn deliver_lists(&mut self) {
        while let Some(effect) = self.lustre.effects.pop() {
            let mdt::Effect::Deliver { delivery, client, frame } = effect else { continue };
            let node = &self.nodes[client.0 as usize];
            let stale_pipe = self.lustre.stale_pipes.get(&(client.0 as usize)).copied();
            if stale_pipe.is_none()
                && let Some(term) = node.term()
                && let Ok(Some((Frame::ActionList(list), _))) = kuc::next_frame(&frame)
                && let Ok(list) = ActionList::parse(list)
            {
                let items = list.items.iter().filter_map(|item| ActionItem::from_list(&list, item)).collect();
                let task = Task::Term(term.id, TermTask::Feed(Box::new(Event::Lustre { items })));
                self.at(node.lustre_cut_until.max(self.now) + MILLI, task);
            }
            let outcome = match stale_pipe {
                Some(StalePipe::Closed) => Outcome::Failed(Errno::PIPE),
                Some(StalePipe::Discarding) | None => Outcome::Accepted,
            };
            let event = FsEvent::Delivered { delivery, outcome };
            self.lustre.fs.handle(time(self.now), event, &mut self.lustre.effects);
        }
    }

    pub fn register(&mut self, node: usize) {
        self.end_stale_registration(node);
        let result = self.call(client_of(node), Call::Register { receiver: 1, archives: Vec::new() });
        assert!(result.is_ok(), "the MDT accepts a registration: {result:?}");
    }

    pub fn unregister(&mut self, node: usize) {
        // This call cannot fail.
        let _ = self.call(client_of(node), Call::Unregister { receiver: 1 });
    }

    /// Ends the registration of a dead process, or leaves it in place as the released versions of Lustre do.
    pub fn close_pipe(&mut self, node: usize) {
        if self.lustre.fs.behaviour().close_deregisters {
            return self.unregister(node);
        }

        // With several MDTs, only the first that finds the pipe closed gets an error, and the lists of the
        // others are discarded. This simulator has one MDT, so it chooses one of the two cases at random.
        let pipe = if self.lustre.rng.one_in(2) { StalePipe::Closed } else { StalePipe::Discarding };
        self.lustre.stale_pipes.entry(node).or_insert(pipe);
    }

    /// Ends the registration that a killed process has left on a node's mount, as `daemon/failover.rs` does.
    pub fn end_stale_registration(&mut self, node: usize) {
        if self.lustre.stale_pipes.remove(&node).is_some() {
            self.unregister(node);
        }
    }

    /// Carries out an effect of a coordinator other than a message. Calls block while the MDT is unreachable.
    pub fn call_for_term(&mut self, node: usize, effect: Effect) -> Step {
        let Some(id) = self.nodes[node].term().map(|term| term.id) else { return Ok(()) };
        let reachable_at = self.nodes[node].lustre_cut_until;
        if reachable_at > self.now {
            self.at(reachable_at, Task::Term(id, TermTask::Call(Box::new(effect))));
            return Ok(());
        }
        let event = match effect {
            Effect::AskLustre(call) => {
                let file = self.lustre.files.iter().find(|file| file.fid == call.fid());
                let is_wanted = file.is_some_and(|file| matches!(file.request, Some((Action::Remove, _))));
                self.checker.check_not_resubmitted(&call, is_wanted)?;

                Event::LustreAnswered(answer_of(&call, self.call(client_of(node), mdt_call(&call))))
            }
            Effect::EndAtLustre { item, errno } => {
                let result = self.call(client_of(node), Call::CopyEnd(end_of(&item, item.fid, errno, 0)));
                if let Some(file) = self.lustre.files.iter_mut().find(|file| file.fid == item.fid)
                    && matches!(file.request, Some((Action::Restore, _)))
                    && result.is_ok()
                    && errno == ETIMEDOUT
                {
                    file.resubmission = Some(OwedResubmission::Stored(item.key()));
                    self.note_lost_resubmissions();
                }
                Event::LustreEnded {
                    key: item.key(),
                    errno: result.map_or_else(|errno| errno.0.into(), |_| 0),
                }
            }
            Effect::Operator { .. } => return Ok(()),
            other => {
                return Err(GeneralCheck::NoUnexpectedError
                    .violated(format!("unexpected effect from daemon{node}: {other:?}")));
            }
        };
        let delay = self.rng.below(2 * MILLI);
        self.after(delay, Task::Term(id, TermTask::Feed(Box::new(event))));
        Ok(())
    }

    /// Reconciles with `active_requests` if it has a request that the term lacks.
    pub fn reconcile(&mut self, node: usize) -> Step {
        let state = &self.nodes[node];
        if self.now < state.lustre_cut_until {
            return Ok(());
        }
        let Some(term) = state.term() else { return Ok(()) };
        let Phase::Serving { since } = term.phase else { return Ok(()) };

        // Skip the listing unless there is something to adopt.
        let is_known = |record: &mdt::Record| {
            term.queue.requests.contains_key(&RequestKey { cookie: record.cookie, fid: record.fid })
        };
        if self.lustre.fs.mdts().iter().flat_map(mdt::Mdt::running).all(|running| is_known(&running.record)) {
            return Ok(());
        }

        let read =
            |list| self.lustre.fs.get_param(&format!("mdt.*.hsm.{list}")).map_err(|errno| errno.to_string());
        let text = read("agents")? + &read("active_requests")?;

        // The daemons of a failover group share one store. Unlike `hsm-daemon/src/reconcile/predecessors.rs`,
        // this model has only the predecessors that the election reports, and keeps them for the whole term.
        let now = state.clock(self.now).mono;
        let predecessors =
            term.elected.predecessors.iter().filter_map(|daemon| daemon.lustre_client.as_deref());
        let mut rule = AdoptionRule {
            scope: AdoptableRequests::Own,
            own_uuid: Some(name_of(node).into()),
            archive_ids: Vec::new(),
            predecessors: predecessors.map(|uuid| (uuid.into(), StoreOf::ThisDaemon)).collect(),
            departed: term.departures.departed(now),
            is_claim_period_over: self.now >= since + self.scenario.settle,
            has_active_requests: true,
            seen: SeenRecords::default(),
        };
        let (steps, copytools) = reconcile_steps(FSNAME, "", &text, &mut rule);
        if let Some(term) = self.nodes[node].term_mut() {
            term.departures.update(&rule, &copytools, now);
        }

        let ask = OperatorCommandId(self.now);
        steps.into_iter().try_for_each(|step| self.feed(node, Event::Reconcile { ask, step }))
    }

    /// Submits a user's next request once the previous one has succeeded.
    pub fn user(&mut self, number: usize) -> Step {
        if self.faults_are_over() {
            return Ok(());
        }
        let delay = self.rng.below(3 * SECOND);
        self.after(delay, Task::User(number));

        let file = &self.lustre.files[number];
        let fid = file.fid;
        let is_busy = self.lustre.fs.ledger().any(|entry| entry.fid == fid && !entry.status.is_final());
        if is_busy || !self.is_satisfied(file) {
            return Ok(());
        }

        let action = if !self.lustre.fs.file(fid).is_some_and(|file| file.has(HS_ARCHIVED)) {
            Action::Archive
        } else if self.rng.one_in(3) && self.call(USERS, Call::Release { fid }).is_ok() {
            Action::Restore
        } else {
            Action::Remove
        };

        self.note(format_args!("user: {action:?} {fid}"));
        self.lustre.files[number].request = Some((action, self.lustre.fs.ledger().count()));
        self.lustre.files[number].resubmission = None;
        let request = UserRequest { archive_id: 1, ..UserRequest::new(action, [fid], b"") };
        let result = self.call(USERS, Call::Request(request));
        result.map(drop).map_err(|errno| format!("the MDT rejects {action:?} {fid}: {errno}").into())
    }

    /// Returns whether the user's last request, or a resubmission of it, has succeeded.
    fn is_satisfied(&self, file: &UserFile) -> bool {
        file.request.is_none_or(|(action, earlier)| {
            let mut entries = self.lustre.fs.ledger().skip(earlier);
            entries.any(|entry| {
                (entry.fid, entry.action, entry.status) == (file.fid, action, RecordStatus::Succeed)
            })
        })
    }

    /// Finds the owed resubmissions of which the current redis master has no record.
    pub fn note_lost_resubmissions(&mut self) {
        let Some(data) = self.redis.current.and_then(|master| self.redis.data(master)) else { return };
        for file in &mut self.lustre.files {
            if let Some(OwedResubmission::Stored(key)) = file.resubmission
                && !matches!(data.queue.requests.get(&key), Some((_, Some(_mover))))
            {
                file.resubmission = Some(OwedResubmission::LostByRedis);
            }
        }
    }

    pub fn users_are_satisfied(&self, is_overdue: bool) -> bool {
        let is_excused = |file: &UserFile| {
            let is_lost = matches!(file.resubmission, Some(OwedResubmission::LostByRedis));
            Exemption::BoundRestoreLostByRedis.count_if(is_overdue && is_lost)
        };
        self.lustre.fs.ledger().all(|entry| entry.status.is_final())
            && self.lustre.files.iter().all(|file| self.is_satisfied(file) || is_excused(file))
    }

    pub fn count_requests(&mut self) {
        for entry in self.lustre.fs.ledger() {
            self.report.requests += 1;
            self.report.removes += u64::from(entry.action == Action::Remove);
        }
        let terms = self.nodes.iter().filter_map(|node| node.term());
        self.report.adopted += terms.map(|term| term.core.counters().adopted).sum::<u64>();
    }
}
