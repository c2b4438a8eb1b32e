//! A file system of several MDTs, with the client-side logic that routes calls to them.

mod param;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use lustreapi_sys::abi::{HP_FLAG_COMPLETED, HP_FLAG_RETRY, KUC_MSG_SHUTDOWN, KUC_TRANSPORT_GENERIC};
use lustreapi_sys::{Fid, kuc};
pub use param::matches as param_matches;

use super::{
    Action, Answer, Behaviour, Call, CallId, ClientId, CopyEnd, CopyStart, Cred, DeliveryId, Effect, Errno,
    Event, File, FsConfig, LedgerEntry, Mdt, MdtConfig, Outcome, Progress, Time, UserRequest,
};

/// An input to a [`FileSystem`].
#[derive(Debug, Clone)]
pub enum FsEvent {
    /// A client mounts.
    Mount { client: ClientId, uuid: String },
    /// A client unmounts. Its copytool gets [`Effect::Shutdown`], and all MDTs remove its agent and close its
    /// files.
    Unmount { client: ClientId },
    /// One or all MDTs evict a client. These MDTs close the client's open files and fail its blocked calls.
    /// The client's running requests are unchanged. The client reconnects immediately, and its kernel
    /// registers the copytool again. To simulate the eviction of a dead client, use [`FsEvent::Unmount`].
    Evict {
        client: ClientId,
        /// The MDT that evicts the client, or `None` for all MDTs.
        mdt: Option<u32>,
    },
    /// A call from a client, routed as described in [`Call`]. Callers must use ids below 2^63.
    Call {
        /// Returned in the reply.
        id: CallId,
        client: ClientId,
        cred: Cred,
        call: Call,
    },
    /// The outcome of a delivery.
    Delivered { delivery: DeliveryId, outcome: Outcome },
    /// A receiver of action lists has closed its pipe.
    ReceiverGone {
        client: ClientId,
        /// The id with which the receiver registered.
        receiver: u32,
    },
    /// An MDT goes down.
    StopMdt(u32),
    /// An MDT goes down before its last successful restore has reached the disk.
    CrashInRestore(u32),
    /// An MDT goes down before the newest record of its request log has reached the disk. Lustre can deliver
    /// a request before its record is on disk (`mdt_agent_record_add`).
    CrashMdt(u32),
    /// An MDT starts again. The clients' kernels renew their registrations and keep the pipes, so copytools
    /// notice nothing.
    StartMdt(u32),
    /// Time has passed.
    Tick,
}

/// The first call id that is reserved for the file system's internal calls.
const FIRST_INTERNAL_CALL_ID: u64 = 1 << 63;
/// The limit on the total size of a user request in bytes: a third of `MDS_MAXREQSIZE` (llite/dir.c). Without
/// data, 52 files fit and 53 do not.
const MAX_REQUEST_BYTES: usize = 5 * 1024 / 3;

/// A call that is sent to several MDTs in sequence.
#[derive(Debug, Clone)]
struct Chain {
    id: CallId,
    client: ClientId,
    cred: Cred,
    /// The calls not yet sent, each with its MDT's index.
    steps: VecDeque<(usize, Call)>,
    /// The indexes of the MDTs already called.
    called: Vec<usize>,
    error: Option<Errno>,
    finish: Finish,
}

/// How the MDTs' replies are combined into the reply to the client.
#[derive(Debug, Clone)]
enum Finish {
    /// For an HSM request: reply with the first error of any MDT.
    Request,
    /// If one MDT fails, undo the registration on the others.
    Register(Receiver),
    /// For an unregistration: reply with success, even if an MDT fails.
    Unregister,
    /// For `HSM_COPY_START`: reply with the client-side error if there is one, else with the MDT's error. On
    /// success, reply with the data version.
    CopyStart(Option<Errno>, u64),
    /// For `HSM_COPY_END`: reply with the client-side error if there is one, else with the MDT's result.
    CopyEnd(Option<Errno>),
    /// Send no reply, because the call is internal.
    NoReply,
}

/// A process that receives a mount's action lists (`struct kkuc_reg`).
#[derive(Debug, Clone)]
struct Receiver {
    id: u32,
    archives: Vec<u32>,
}

/// A file system of one or more MDTs.
#[derive(Debug, Clone)]
pub struct FileSystem {
    mdts: Vec<Mdt>,
    clients: BTreeMap<ClientId, String>,
    /// The copytools that each client's kernel registers again after a reconnect, newest first.
    receivers: BTreeMap<ClientId, Vec<Receiver>>,
    /// Chains in progress, keyed by the id of their outstanding MDT call.
    chains: BTreeMap<u64, Chain>,
    calls: u64,
    last_call: CallId,
}

/// First sequence of MDT 0.
const FIRST_SEQUENCE: u64 = 0x2_0000_0400;
/// The number of FID sequences per MDT.
pub(super) const SEQUENCES_PER_MDT: u64 = 0x4000_0000;

/// Returns the first FID sequence of an MDT.
pub(super) fn first_sequence(mdt: u32) -> u64 {
    FIRST_SEQUENCE + u64::from(mdt) * SEQUENCES_PER_MDT
}

/// FID of the root directory, which is on MDT 0.
pub const ROOT_FID: Fid = Fid::new(0x2_0000_0007, 1, 0);

/// Returns the sequence of an MDT's directory FIDs. The model has no other data about directories.
pub fn directory_sequence(mdt: u32) -> u64 {
    first_sequence(mdt) + 1
}

/// Returns the index of the MDT that owns a FID's sequence, even if that MDT does not exist. Returns `None`
/// for FIDs that are not files.
pub fn mdt_index_of(fid: Fid) -> Option<u32> {
    if fid.seq == ROOT_FID.seq {
        return Some(0);
    }
    let offset = fid.seq.checked_sub(FIRST_SEQUENCE)?;
    u32::try_from(offset / SEQUENCES_PER_MDT).ok()
}

impl FileSystem {
    /// Creates a file system whose MDTs all start for the first time at `now`.
    pub fn new(config: FsConfig, now: Time) -> Self {
        let mdt = |index| {
            let FsConfig { fsname, params, behaviour, .. } = config.clone();
            Mdt::new(MdtConfig { fsname, index, params, behaviour }, now)
        };
        FileSystem {
            mdts: (0..config.mdts.max(1)).map(mdt).collect(),
            clients: BTreeMap::new(),
            receivers: BTreeMap::new(),
            chains: BTreeMap::new(),
            calls: FIRST_INTERNAL_CALL_ID,
            last_call: CallId(FIRST_INTERNAL_CALL_ID),
        }
    }

    /// Handles one event and appends its effects. `now.mono` must never decrease.
    pub fn handle(&mut self, now: Time, event: FsEvent, effects: &mut Vec<Effect>) {
        let mut run = Run { now, effects };
        match event {
            FsEvent::Mount { client, uuid } => {
                self.clients.insert(client, uuid.clone());
                for index in 0..self.mdts.len() {
                    self.feed(&mut run, index, Event::Connect { client, uuid: uuid.clone() });
                }
            }
            FsEvent::Unmount { client } => self.unmount(&mut run, client),
            FsEvent::Evict { client, mdt } => self.evict(&mut run, client, mdt),
            FsEvent::Call { id, client, cred, call } => self.incoming(&mut run, id, client, cred, call),
            FsEvent::Delivered { delivery, outcome } => {
                if let Some(index) = self.index(delivery.mdt) {
                    self.feed(&mut run, index, Event::Delivered { delivery, outcome });
                }
            }
            FsEvent::ReceiverGone { client, receiver } => self.forget_receiver(client, receiver),
            FsEvent::StopMdt(mdt) => {
                if let Some(index) = self.index(mdt) {
                    self.feed(&mut run, index, Event::Stop);
                }
            }
            FsEvent::CrashMdt(mdt) => {
                if let Some(index) = self.index(mdt) {
                    self.feed(&mut run, index, Event::Stop);
                    self.mdts[index].lose_newest_record();
                }
            }
            FsEvent::CrashInRestore(mdt) => {
                if let Some(index) = self.index(mdt) {
                    self.feed(&mut run, index, Event::Stop);
                    self.mdts[index].undo_last_restore(now, run.effects);
                }
            }
            FsEvent::StartMdt(mdt) => {
                if let Some(index) = self.index(mdt).filter(|index| !self.mdts[*index].is_up()) {
                    self.feed(&mut run, index, Event::Start);
                    for client in self.receivers.keys().copied().collect::<Vec<_>>() {
                        self.register_again(&mut run, index, client);
                    }
                }
            }
            FsEvent::Tick => {}
        }
        // Every event advances the time on all MDTs.
        for index in 0..self.mdts.len() {
            self.feed(&mut run, index, Event::Tick);
        }
    }

    fn index(&self, mdt: u32) -> Option<usize> {
        usize::try_from(mdt).ok().filter(|index| *index < self.mdts.len())
    }

    /// Returns the index of a FID's MDT, or ENOENT if the FID belongs to no existing MDT.
    fn route(&self, fid: Fid) -> Result<usize, Errno> {
        mdt_index_of(fid).and_then(|mdt| self.index(mdt)).ok_or(Errno::NOENT)
    }

    /// Passes an event to an MDT. If its reply belongs to a call that goes to several MDTs in turn, continues
    /// that call.
    fn feed(&mut self, run: &mut Run<'_>, index: usize, event: Event) {
        let mut fresh = Vec::new();
        if let Some(mdt) = self.mdts.get_mut(index) {
            mdt.handle(run.now, event, &mut fresh);
        }
        for effect in fresh {
            match effect {
                Effect::Reply { id, result, .. } if self.chains.contains_key(&id.0) => {
                    if let Some(chain) = self.chains.remove(&id.0) {
                        self.handle_chain_reply(run, chain, result);
                    }
                }
                other => run.effects.push(other),
            }
        }
    }

    fn unmount(&mut self, run: &mut Run<'_>, client: ClientId) {
        self.clients.remove(&client);
        self.shut_down(run, client);
        for index in 0..self.mdts.len() {
            self.feed(run, index, Event::Disconnect { client });
        }
    }

    fn evict(&mut self, run: &mut Run<'_>, client: ClientId, mdt: Option<u32>) {
        let Some(uuid) = self.clients.get(&client).cloned() else { return };
        let chosen = mdt.and_then(|mdt| self.index(mdt));
        for index in 0..self.mdts.len() {
            if mdt.is_none() || chosen == Some(index) {
                self.feed(run, index, Event::Disconnect { client });
                self.feed(run, index, Event::Connect { client, uuid: uuid.clone() });
                self.register_again(run, index, client);
            }
        }
    }

    /// Registers a client's copytools again after a reconnect, as the client's kernel does
    /// (`mdc_kuc_reregister`). The MDT keeps only the archive ids of the copytool that registers first.
    fn register_again(&mut self, run: &mut Run<'_>, index: usize, client: ClientId) {
        let receivers = self.receivers.get(&client).into_iter().flatten();
        let steps = receivers
            .map(|Receiver { id, archives }| {
                (index, Call::Register { receiver: *id, archives: archives.clone() })
            })
            .collect();
        let id = CallId(FIRST_INTERNAL_CALL_ID);
        self.start(run, Chain::new(id, client, Cred::root(), steps, Finish::NoReply));
    }

    /// Removes all receivers of a client and sends them the shutdown message.
    fn shut_down(&mut self, run: &mut Run<'_>, client: ClientId) {
        let registered = self.receivers.remove(&client);
        if let Some(frame) = registered.and_then(|_| kuc::frame(KUC_TRANSPORT_GENERIC, KUC_MSG_SHUTDOWN, &[]))
        {
            run.effects.push(Effect::Shutdown { client, frame: Arc::from(frame) });
        }
    }

    fn forget_receiver(&mut self, client: ClientId, receiver: u32) {
        if let Some(receivers) = self.receivers.get_mut(&client) {
            receivers.retain(|known| known.id != receiver);
            if receivers.is_empty() {
                self.receivers.remove(&client);
            }
        }
    }

    fn incoming(&mut self, run: &mut Run<'_>, id: CallId, client: ClientId, cred: Cred, call: Call) {
        let chain = |steps, finish| Chain::new(id, client, cred.clone(), steps, finish);
        let up: Vec<usize> = (0..self.mdts.len()).filter(|index| self.mdts[*index].is_up()).collect();
        let all = |call: Call| up.iter().map(|index| (*index, call.clone())).collect();
        let to = match call {
            Call::Request(ref request) => match self.split(request) {
                Ok(steps) => return self.start(run, chain(steps, Finish::Request)),
                Err(errno) => Err(errno),
            },
            Call::Register { .. } if up.is_empty() || !self.clients.contains_key(&client) => {
                Err(Errno::NOTCONN)
            }
            Call::Register { receiver, ref archives } => {
                let finish = Finish::Register(Receiver { id: receiver, archives: archives.clone() });
                return self.start(run, chain(all(call), finish));
            }
            Call::Unregister { receiver } => {
                match receiver {
                    0 => self.shut_down(run, client),
                    receiver => self.forget_receiver(client, receiver),
                }
                return self.start(run, chain(all(call), Finish::Unregister));
            }
            Call::CopyStart(copy) => {
                let (progress, client_error, version) = self.copy_start(copy);
                match self.route(progress.fid) {
                    Ok(index) => {
                        let steps = [(index, Call::Progress(progress))].into();
                        return self.start(run, chain(steps, Finish::CopyStart(client_error, version)));
                    }
                    Err(errno) => Err(client_error.unwrap_or(errno)),
                }
            }
            Call::CopyEnd(copy) => {
                let (progress, client_error) = self.copy_end(copy);
                match self.route(progress.fid) {
                    Ok(index) => {
                        let steps = [(index, Call::Progress(progress))].into();
                        return self.start(run, chain(steps, Finish::CopyEnd(client_error)));
                    }
                    Err(errno) => Err(client_error.unwrap_or(errno)),
                }
            }
            Call::Create { mdt, .. } | Call::ParamGet { mdt, .. } | Call::ParamSet { mdt, .. } => {
                self.index(mdt).ok_or(Errno::NOENT)
            }
            Call::Unlink { fid }
            | Call::Open { fid }
            | Call::OpenWithLease { fid }
            | Call::Close { fid }
            | Call::Access { fid }
            | Call::Write { fid, .. }
            | Call::SetPermissions { fid, .. }
            | Call::DataVersion { fid }
            | Call::Release { fid }
            | Call::StateGet { fid }
            | Call::StateSet { fid, .. }
            | Call::Import { fid, .. }
            | Call::SetArchivedVersion { fid, .. }
            | Call::CurrentAction { fid } => self.route(fid),
            Call::Progress(ref progress) => self.route(progress.fid),
        };
        match to {
            Ok(index) => self.feed(run, index, Event::Call { id, client, cred, call }),
            Err(errno) => run.effects.push(Effect::Reply { id, client, result: Err(errno) }),
        }
    }

    /// Splits a request into one call per MDT (llite/dir.c, lmv_obd.c).
    fn split(&self, request: &UserRequest) -> Result<VecDeque<(usize, Call)>, Errno> {
        let size = 24 + request.items.len() * 32 + request.data.len();
        if size >= MAX_REQUEST_BYTES {
            return Err(Errno::TOO_BIG);
        }
        // With a single item or a single MDT, the first item selects the MDT.
        if let ([(fid, _)], _) | ([(fid, _), ..], [_]) = (request.items.as_slice(), self.mdts.as_slice()) {
            return Ok([(self.route(*fid)?, Call::Request(request.clone()))].into());
        }
        let mut parts: BTreeMap<usize, UserRequest> = BTreeMap::new();
        for (fid, extent) in &request.items {
            let part = parts
                .entry(self.route(*fid)?)
                .or_insert_with(|| UserRequest { items: Vec::new(), ..request.clone() });
            part.items.push((*fid, *extent));
        }
        Ok(parts.into_iter().map(|(index, part)| (index, Call::Request(part))).collect())
    }

    /// Implements `ll_ioc_copy_start`. Returns the report for the MDT, the client-side error and the data
    /// version.
    fn copy_start(&self, copy: CopyStart) -> (Progress, Option<Errno>, u64) {
        let CopyStart { action, fid, cookie, extent } = copy;
        let mut progress = Progress::keepalive(fid, cookie);
        progress.extent.offset = extent.offset;
        if action != Action::Archive {
            return (progress, None, 0);
        }
        match self.file(fid) {
            Some(file) => (progress, None, file.data_version),
            None => {
                progress.errval = Errno::NOENT.0;
                progress.flags = HP_FLAG_RETRY | HP_FLAG_COMPLETED;
                (progress, Some(Errno::NOENT), 0)
            }
        }
    }

    /// Implements `ll_ioc_copy_end`. Returns the report for the MDT and the client-side error, which is EBUSY
    /// if the file changed while it was being archived.
    fn copy_end(&self, copy: CopyEnd) -> (Progress, Option<Errno>) {
        let CopyEnd { action, fid, cookie, extent, flags, errval, data_version } = copy;
        let flags = flags | HP_FLAG_COMPLETED;
        let mut progress = Progress { fid, cookie, extent, flags, errval, data_version: 0 };
        if errval != 0 || !matches!(action, Action::Archive | Action::Restore) {
            return (progress, None);
        }
        let Some(file) = self.file(fid) else {
            progress.flags |= HP_FLAG_RETRY;
            progress.errval = Errno::NOENT.0;
            return (progress, Some(Errno::NOENT));
        };
        progress.data_version = file.data_version;
        if action == Action::Archive && file.data_version != data_version {
            progress.flags &= !HP_FLAG_RETRY;
            progress.errval = Errno::BUSY.0;
            return (progress, Some(Errno::BUSY));
        }
        (progress, None)
    }

    fn start(&mut self, run: &mut Run<'_>, mut chain: Chain) {
        match chain.steps.pop_front() {
            Some((index, call)) => {
                chain.called.push(index);
                self.calls += 1;
                let id = CallId(self.calls);
                let client = chain.client;
                let cred = chain.cred.clone();
                self.chains.insert(id.0, chain);
                self.feed(run, index, Event::Call { id, client, cred, call });
            }
            None => self.finish(run, chain),
        }
    }

    fn handle_chain_reply(&mut self, run: &mut Run<'_>, mut chain: Chain, result: Result<Answer, Errno>) {
        let is_agent = matches!(chain.finish, Finish::Register(_)) && result == Err(Errno::EXIST);
        if let Err(errno) = result
            && !is_agent
        {
            chain.error.get_or_insert(errno);
            if matches!(chain.finish, Finish::Register(_)) {
                chain.steps.clear();
            }
        }
        self.start(run, chain);
    }

    fn finish(&mut self, run: &mut Run<'_>, chain: Chain) {
        let Chain { id, client, cred, called, error, finish, .. } = chain;
        let result = match (finish, error) {
            (Finish::NoReply, _) => return,
            (Finish::Unregister, _) => Ok(Answer::Done),
            (Finish::Register(_), Some(errno)) => {
                // The last MDT called rejected the registration, so undo it on the earlier ones.
                let steps = called.iter().rev().skip(1);
                let steps = steps.map(|index| (*index, Call::Unregister { receiver: 0 })).collect();
                self.start(
                    run,
                    Chain::new(CallId(FIRST_INTERNAL_CALL_ID), client, cred, steps, Finish::NoReply),
                );
                Err(errno)
            }
            (Finish::Register(receiver), None) => {
                self.receivers.entry(client).or_default().insert(0, receiver);
                Ok(Answer::Done)
            }
            (Finish::CopyStart(Some(client_error), _) | Finish::CopyEnd(Some(client_error)), _) => {
                Err(client_error)
            }
            (Finish::CopyStart(None, version), None) => Ok(Answer::DataVersion(version)),
            (Finish::CopyEnd(None) | Finish::Request, None) => Ok(Answer::Done),
            (_, Some(errno)) => Err(errno),
        };
        run.effects.push(Effect::Reply { id, client, result });
    }

    /// Makes a call. If the reply is immediate, returns the reply and does not leave it in `effects`.
    /// Otherwise returns `None`, and the reply arrives later with the id that [`FileSystem::last_call_id`]
    /// returns.
    pub fn call(
        &mut self,
        now: Time,
        client: ClientId,
        cred: &Cred,
        call: Call,
        effects: &mut Vec<Effect>,
    ) -> Option<Result<Answer, Errno>> {
        self.calls += 1;
        let id = CallId(self.calls);
        self.last_call = id;
        let from = effects.len();
        self.handle(now, FsEvent::Call { id, client, cred: cred.clone(), call }, effects);
        let is_answer = |effect: &Effect| matches!(effect, Effect::Reply { id: of, .. } if *of == id);
        let at = effects.iter().skip(from).position(is_answer)? + from;
        match effects.remove(at) {
            Effect::Reply { result, .. } => Some(result),
            _ => None,
        }
    }

    /// Returns the id of the last [`FileSystem::call`].
    pub fn last_call_id(&self) -> CallId {
        self.last_call
    }

    /// Returns the latest time at which [`FsEvent::Tick`] must be delivered, in monotonic nanoseconds.
    pub fn next_deadline(&self) -> Option<u64> {
        self.mdts.iter().filter_map(Mdt::next_deadline).min()
    }

    /// Returns the behavior of the imitated Lustre version.
    pub fn behaviour(&self) -> Behaviour {
        self.mdts.first().map_or(Behaviour::NEXT, |mdt| mdt.config().behaviour)
    }

    pub fn mdts(&self) -> &[Mdt] {
        &self.mdts
    }

    /// Returns the MDT that owns a FID.
    pub fn mdt_of(&self, fid: Fid) -> Option<&Mdt> {
        self.mdts.get(self.route(fid).ok()?)
    }

    pub fn file(&self, fid: Fid) -> Option<&File> {
        self.mdt_of(fid)?.file(fid)
    }

    /// Returns the ledger entries of all requests ever submitted, grouped by MDT.
    pub fn ledger(&self) -> impl Iterator<Item = &LedgerEntry> {
        self.mdts.iter().flat_map(|mdt| &mdt.ledger().entries)
    }
}

impl Chain {
    fn new(id: CallId, client: ClientId, cred: Cred, steps: VecDeque<(usize, Call)>, finish: Finish) -> Self {
        Chain { id, client, cred, steps, called: Vec::new(), error: None, finish }
    }
}

/// The time and the effect buffer of the event being handled.
struct Run<'a> {
    now: Time,
    effects: &'a mut Vec<Effect>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fid_sequence_determines_the_mdt() {
        let cases = [
            (0x2_0000_0402, Some(0)),
            (0x2_3fff_ffff, Some(0)),
            (0x2_4000_03ff, Some(0)),
            (0x2_4000_0400, Some(1)),
            (0x2_4000_0402, Some(1)),
            (0x2_8000_0402, Some(2)),
            (0x2_0000_0007, Some(0)),
            (0, None),
        ];
        for (seq, want) in cases {
            assert_eq!(mdt_index_of(Fid::new(seq, 1, 0)), want, "{seq:#x}");
        }
    }
}
