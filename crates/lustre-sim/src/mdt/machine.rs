//! The state and event dispatch of one MDT.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use lustreapi_sys::Fid;

use super::agent::Agents;
use super::coordinator::Thread;
use super::file::FidAllocator;
use super::log::Log;
use super::progress::CompletedRestore;
use super::running::RunningSet;
use super::{
    Agent, Answer, Call, CallId, CdtState, ClientId, Cred, Effect, Errno, Event, File, Ledger, MdtConfig,
    Params, Record, Running, Time,
};

/// A call and its caller.
#[derive(Debug, Clone)]
pub(super) struct Incoming {
    pub id: CallId,
    pub client: ClientId,
    pub cred: Cred,
    pub call: Call,
}

/// A call that waits for a restore to complete.
#[derive(Debug, Clone)]
pub(super) struct Blocked {
    pub id: CallId,
    pub client: ClientId,
    pub cred: Cred,
    pub fid: Fid,
}

/// One metadata target: its files, log, agents and coordinator.
///
/// The caller passes events with the current time, executes the effects, and calls again no later than
/// [`Mdt::next_deadline`].
#[derive(Debug, Clone)]
pub struct Mdt {
    pub(super) config: MdtConfig,
    pub(super) params: Params,
    pub(super) up: bool,
    pub(super) state: CdtState,
    pub(super) files: BTreeMap<Fid, File>,
    pub(super) fids: FidAllocator,
    /// The last data version assigned.
    pub(super) version: u64,
    pub(super) log: Log,
    pub(super) running: RunningSet,
    pub(super) agents: Agents,
    /// The files with a registered restore. Each restore holds an exclusive layout lock that blocks readers.
    pub(super) restores: BTreeSet<Fid>,
    pub(super) blocked: Vec<Blocked>,
    pub(super) clients: BTreeMap<ClientId, String>,
    /// Calls that wait for the MDT to come up.
    pub(super) held: VecDeque<Incoming>,
    /// `cdt_last_cookie`, or 0 until it is initialized.
    pub(super) last_cookie: u64,
    pub(super) thread: Thread,
    pub(super) ledger: Ledger,
    pub(super) last_restore: Option<CompletedRestore>,
}

impl Mdt {
    /// Creates an MDT that starts for the first time. Its first cookie is the wall clock time in seconds plus
    /// 1.
    pub fn new(config: MdtConfig, now: Time) -> Self {
        let params = config.params.clone();
        let mut mdt = Mdt {
            config,
            params,
            up: true,
            state: CdtState::Stopped,
            files: BTreeMap::new(),
            fids: FidAllocator::default(),
            version: 0,
            log: Log::default(),
            running: RunningSet::default(),
            agents: Agents::default(),
            restores: BTreeSet::new(),
            blocked: Vec::new(),
            clients: BTreeMap::new(),
            held: VecDeque::new(),
            last_cookie: 0,
            thread: Thread::default(),
            ledger: Ledger::default(),
            last_restore: None,
        };
        mdt.start_coordinator(now);
        mdt
    }

    /// Handles one event and appends its effects. `now.mono` must never decrease.
    pub fn handle(&mut self, now: Time, event: Event, effects: &mut Vec<Effect>) {
        self.tick(now, effects);
        match event {
            Event::Connect { client, uuid } => {
                self.clients.insert(client, uuid);
            }
            Event::Disconnect { client } => self.disconnect(now, client, effects),
            Event::Call { id, client, cred, call } => {
                self.incoming(now, Incoming { id, client, cred, call }, effects);
            }
            Event::Delivered { delivery, outcome } => {
                if delivery.mdt == self.config.index {
                    self.delivered(now, delivery, outcome, effects);
                }
            }
            Event::Stop => self.stop(),
            Event::Start => self.start(now, effects),
            Event::Tick => {}
        }
        self.run_if_woken(now, effects);
    }

    fn incoming(&mut self, now: Time, incoming: Incoming, effects: &mut Vec<Effect>) {
        if !self.up {
            self.held.push_back(incoming);
            return;
        }
        let Incoming { id, client, .. } = incoming;
        if let Some(result) = self.answer(now, incoming, effects) {
            effects.push(Effect::Reply { id, client, result });
        }
    }

    /// Executes a call. Returns `None` if the reply comes later.
    fn answer(
        &mut self,
        now: Time,
        incoming: Incoming,
        effects: &mut Vec<Effect>,
    ) -> Option<Result<Answer, Errno>> {
        let Incoming { id, client, cred, call } = incoming;
        let on_server = matches!(call, Call::ParamGet { .. } | Call::ParamSet { .. });
        if !on_server && !self.clients.contains_key(&client) {
            return Some(Err(Errno::NOTCONN));
        }
        let done = |result: Result<(), Errno>| Some(result.map(|()| Answer::Done));
        match call {
            Call::Create { file, .. } => Some(self.create(client, &file).map(Answer::Fid)),
            Call::Unlink { fid } => done(self.unlink(now, fid, effects)),
            Call::Open { fid } => done(self.open(client, fid)),
            Call::OpenWithLease { fid } => done(self.open_with_lease(client, fid)),
            Call::Close { fid } => done(self.close(now, client, fid, effects)),
            Call::Access { fid } => self.access(now, id, client, cred, fid),
            Call::Write { fid, version } => Some(self.write(fid, version).map(Answer::DataVersion)),
            Call::SetPermissions { fid, uid, gid, mode } => done(self.set_permissions(fid, uid, gid, mode)),
            Call::DataVersion { fid } => {
                Some(self.find(fid).map(|file| Answer::DataVersion(file.data_version)))
            }
            Call::Release { fid } => done(self.release(&cred, fid, effects)),
            Call::StateGet { fid } => Some(self.find(fid).map(|file| Answer::State(file.hsm))),
            Call::StateSet { fid, set } => done(self.state_set(&cred, fid, set)),
            Call::Import { fid, archive_id, uid, gid } => {
                done(self.import(&cred, fid, archive_id, (uid, gid), effects))
            }
            Call::SetArchivedVersion { fid, version } => done(self.set_archived_version(fid, version)),
            Call::CurrentAction { fid } => Some(Ok(Answer::Action(self.current_action(fid)))),
            Call::Request(request) => done(self.request(now, &cred, request)),
            Call::Progress(progress) => done(self.progress(now, client, &cred, progress, effects)),
            Call::CopyStart(_) | Call::CopyEnd(_) => Some(Err(Errno::NOSYS)),
            Call::Register { archives, .. } => done(self.register(client, &cred, archives)),
            Call::Unregister { .. } => done(self.unregister(client, &cred)),
            Call::ParamGet { name, .. } => Some(self.param(&name).map(Answer::Text).ok_or(Errno::NOENT)),
            Call::ParamSet { name, value, .. } => {
                let set = self.param_set(now, (id, client), &name, &value, effects)?;
                done(set)
            }
        }
    }

    /// `MDS_HSM_CT_REGISTER` (mdt_hsm_cdt_agent.c).
    fn register(&mut self, client: ClientId, cred: &Cred, mut archives: Vec<u32>) -> Result<(), Errno> {
        if !cred.admin {
            return Err(Errno::PERM);
        }
        if self.state == CdtState::Stopped {
            return Err(Errno::NXIO);
        }
        if archives.len() > lustreapi_sys::abi::LL_HSM_MAX_ARCHIVES_PER_AGENT {
            return Err(Errno::INVAL);
        }
        // Together with other ids, 0 is an ordinary id (mdt_hsm.c `mdt_hsm_ct_register`).
        if archives == [0] {
            archives.clear();
        }
        let uuid = self.clients.get(&client).cloned().unwrap_or_default();
        self.thread.event = true;
        if self.agents.add(client, uuid, archives) { Ok(()) } else { Err(Errno::EXIST) }
    }

    /// `MDS_HSM_CT_UNREGISTER`.
    fn unregister(&mut self, client: ClientId, cred: &Cred) -> Result<(), Errno> {
        if !cred.admin {
            return Err(Errno::PERM);
        }
        if self.state == CdtState::Stopped {
            return Err(Errno::NXIO);
        }
        if self.agents.remove(client) { Ok(()) } else { Err(Errno::NOENT) }
    }

    /// Removes a disconnected client's agent, open files and pending calls (`mdt_export_cleanup`).
    fn disconnect(&mut self, now: Time, client: ClientId, effects: &mut Vec<Effect>) {
        self.clients.remove(&client);
        if self.config.behaviour.disconnect_deregisters {
            self.agents.remove(client);
        }
        let mut lost: Vec<CallId> =
            self.blocked.iter().filter(|b| b.client == client).map(|b| b.id).collect();
        lost.extend(self.held.iter().filter(|held| held.client == client).map(|held| held.id));
        self.blocked.retain(|blocked| blocked.client != client);
        self.held.retain(|held| held.client != client);
        for id in lost {
            effects.push(Effect::Reply { id, client, result: Err(Errno::IO) });
        }
        self.close_all(now, client, effects);
        self.agent_lost(now, client, effects);
    }

    /// Replays, in order, the calls that were pending while the MDT was down.
    pub(super) fn replay(&mut self, now: Time, effects: &mut Vec<Effect>) {
        for blocked in std::mem::take(&mut self.blocked) {
            if self.restores.contains(&blocked.fid) {
                self.blocked.push(blocked);
            } else {
                let Blocked { id, client, cred, fid } = blocked;
                self.incoming(now, Incoming { id, client, cred, call: Call::Access { fid } }, effects);
            }
        }
        for held in std::mem::take(&mut self.held) {
            self.incoming(now, held, effects);
        }
    }

    /// Returns the MDT's name, such as `testfs0-MDT0000`.
    pub fn name(&self) -> String {
        format!("{}-MDT{:04x}", self.config.fsname, self.config.index)
    }

    pub fn config(&self) -> &MdtConfig {
        &self.config
    }

    pub fn is_up(&self) -> bool {
        self.up
    }

    pub fn cdt_state(&self) -> CdtState {
        self.state
    }

    pub fn params(&self) -> &Params {
        &self.params
    }

    /// Makes the current parameters persist across restarts, like `lctl set_param -P`.
    pub fn keep_params(&mut self) {
        self.config.params = self.params.clone();
    }

    pub fn file(&self, fid: Fid) -> Option<&File> {
        self.files.get(&fid)
    }

    /// Returns all files in FID order.
    pub fn files(&self) -> impl Iterator<Item = (Fid, &File)> {
        self.files.iter().map(|(fid, file)| (*fid, file))
    }

    /// Returns the log's records in order.
    pub fn records(&self) -> impl Iterator<Item = &Record> {
        self.log.iter()
    }

    /// Returns the active requests in the order in which they were sent.
    pub fn running(&self) -> impl Iterator<Item = &Running> {
        self.running.iter()
    }

    /// Returns the agents in the order in which they registered.
    pub fn agents(&self) -> &[Agent] {
        self.agents.list()
    }

    /// Returns the history of all requests.
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Returns whether the file has a registered restore, which blocks its readers.
    pub fn restoring(&self, fid: Fid) -> bool {
        self.restores.contains(&fid)
    }

    /// Returns whether the coordinator is waiting for the outcome of a delivery.
    pub fn sending(&self) -> bool {
        self.thread.sending.is_some()
    }

    pub(super) fn find(&self, fid: Fid) -> Result<&File, Errno> {
        self.files.get(&fid).ok_or(Errno::NOENT)
    }

    pub(super) fn find_mut(&mut self, fid: Fid) -> Result<&mut File, Errno> {
        self.files.get_mut(&fid).ok_or(Errno::NOENT)
    }
}
