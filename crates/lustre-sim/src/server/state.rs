//! The server's shared state, protected by one lock: the model, the files and the copytools' pipes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Sender, channel};
use std::sync::{Arc, Weak};
use std::time::Duration;

use lustreapi_sys::Fid;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::agent::{AgentPipe, Broadcast, Frame};
use super::clock::Clock;
use super::namespace::Namespace;
use super::tree::{FileChange, Tree, metadata_of};
use super::{lease, mounts};
use crate::changelog::{Changelog, Kind};
use crate::control::{CallRecord, Faults};
use crate::mdt::{
    Answer, Call, CallId, ClientId, Cred, DeliveryId, Effect, Errno, FileSystem, FsEvent, NewFile, Outcome,
};
use crate::storage::{Layout, Osts};

/// The number of calls kept in the history for [`crate::control::Command::Calls`].
const MAX_CALLS: usize = 200_000;
/// The number of files that [`State::sync_briefly`] checks, not counting volatile files. All calls wait
/// during that check.
const MAX_FILES_PER_BRIEF_SYNC: usize = 1000;

/// The key that distinguishes a client from other clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Identity {
    /// The id of the client's mount.
    Mount(u64),
    /// The number in `LUSTRE_SIM_CLIENT` of the client's processes.
    Number(u32),
}

/// A client node.
pub struct Client {
    pub identity: Identity,
    pub uuid: String,
    /// The client's mount point, if known.
    pub mount: Option<PathBuf>,
    /// The client's host no longer responds to the MDTs.
    pub is_silent: bool,
    /// The copytools registered through this client, as its kernel lists them (`kkuc_groups`).
    receivers: Vec<Receiver>,
    /// The open mount roots through which copytools have registered, each as the number passed to
    /// `lease::mark`. Closing one of these roots removes all of the client's registrations.
    roots: Vec<u32>,
    /// The last action list sent to this client.
    last: Option<Arc<[u8]>>,
}

impl Client {
    /// Returns the open pipes of the client's copytools.
    pub fn pipes(&self) -> impl Iterator<Item = &Arc<AgentPipe>> {
        self.receivers.iter().filter_map(|receiver| receiver.pipe.as_ref())
    }

    /// Returns whether a copytool is registered.
    pub fn is_registered(&self) -> bool {
        self.pipes().next().is_some()
    }
}

/// `struct kkuc_reg`.
struct Receiver {
    /// `lk_uid`.
    id: u32,
    /// The server's unique number for this registration.
    number: u32,
    /// `None` once the pipe is broken. The receiver itself stays in the list.
    pipe: Option<Arc<AgentPipe>>,
}

/// The server's mutable state.
pub struct State {
    pub fs: FileSystem,
    /// The directory tree that holds the files.
    pub tree: Tree,
    pub namespace: Namespace,
    /// One changelog per MDT.
    pub changelogs: Vec<Changelog>,
    pub osts: Osts,
    pub clock: Clock,
    /// The clients, keyed by their id in the model.
    pub clients: BTreeMap<ClientId, Client>,
    pub faults: Faults,
    /// See [`crate::control::Command::ReplayCreations`].
    pub replayed_files: BTreeSet<Fid>,
    /// See [`crate::control::Status::wrapped_layouts`].
    pub wrapped_layouts: usize,
    /// The history of served calls, oldest first.
    pub calls: VecDeque<CallRecord>,
    /// The number of calls in progress, which are not in `calls` yet.
    pub serving: usize,
    /// Calls that wait for their reply.
    waiting: BTreeMap<CallId, Sender<Result<Answer, Errno>>>,
    next_call: u64,
    next_registration: u32,
    /// The position among the files at which the next check for changes starts.
    next_synced_file: usize,
    root_fd: OwnedFd,
    shared: Weak<Shared>,
}

/// The locked state, and the condition variable that signals changes to it.
pub struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

/// The reply to a call, which may not be available yet.
pub enum Pending {
    /// The reply was immediate.
    Now(Result<Answer, Errno>),
    /// The reply will arrive on this channel.
    Later(CallId, mpsc::Receiver<Result<Answer, Errno>>),
}

impl Shared {
    /// Creates the state from the model, its directory tree and a clock.
    pub fn new(fs: FileSystem, tree: Tree, osts: Osts, clock: Clock) -> io::Result<Arc<Self>> {
        let root_fd = super::tree::open_dir(tree.root())?;
        Ok(Arc::new_cyclic(|shared| Shared {
            state: Mutex::new(State {
                changelogs: fs.mdts().iter().map(|_| Changelog::default()).collect(),
                fs,
                tree,
                namespace: Namespace::default(),
                osts,
                clock,
                clients: BTreeMap::new(),
                faults: Faults::default(),
                replayed_files: BTreeSet::new(),
                wrapped_layouts: 0,
                calls: VecDeque::new(),
                serving: 0,
                waiting: BTreeMap::new(),
                next_call: 0,
                next_registration: 0,
                next_synced_file: 0,
                root_fd,
                shared: shared.clone(),
            }),
            changed: Condvar::new(),
        }))
    }

    /// Locks the state. After a change, call [`Shared::notify`] to wake the waiting threads.
    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Wakes the threads that wait for a state change.
    pub fn notify(&self) {
        self.changed.notify_all();
    }

    /// Waits for a state change or until the timeout.
    pub fn wait(&self, guard: &mut MutexGuard<'_, State>, timeout: Duration) {
        self.changed.wait_for(guard, timeout);
    }
}

impl State {
    pub fn fsname(&self) -> &str {
        self.fs.mdts().first().map_or("", |mdt| &mdt.config().fsname)
    }

    pub fn are_mdts_up(&self) -> bool {
        self.fs.mdts().iter().all(|mdt| mdt.is_up())
    }

    /// Returns the client with this number or, for number 0, the client of `fd`'s mount. A new client is
    /// mounted on first use.
    pub fn client_of(&mut self, number: u32, fd: Option<BorrowedFd<'_>>) -> ClientId {
        let identity = match (number, fd) {
            (0, Some(fd)) => Identity::Mount(mounts::mount_id(fd)),
            (0, None) => return ClientId(1),
            (n, _) => Identity::Number(n),
        };
        match self.clients.iter().find(|(_, client)| client.identity == identity) {
            Some((id, _)) => *id,
            None => self.add_client(identity, None),
        }
    }

    /// Mounts a client.
    pub fn add_client(&mut self, identity: Identity, mount: Option<PathBuf>) -> ClientId {
        let id = ClientId(self.clients.last_key_value().map_or(1, |(last, _)| last.0 + 1));
        let uuid = uuid(self.tree.root(), id);
        self.clients.insert(
            id,
            Client {
                identity,
                uuid: uuid.clone(),
                mount,
                is_silent: false,
                receivers: Vec::new(),
                roots: Vec::new(),
                last: None,
            },
        );
        self.feed(FsEvent::Mount { client: id, uuid });
        id
    }

    /// Passes an event to the model and executes the effects.
    pub fn feed(&mut self, event: FsEvent) {
        let mut effects = Vec::new();
        self.fs.handle(self.clock.now(), event, &mut effects);
        self.execute_effects(effects);
    }

    pub fn set_param(&mut self, pattern: &str, value: &str) -> Result<(), Errno> {
        if pattern.starts_with("mdd.") {
            return self.set_changelog_mask(pattern, value);
        }

        let mut effects = Vec::new();
        let result = self.fs.set_param(self.clock.now(), pattern, value, &mut effects);
        self.execute_effects(effects);
        result
    }

    /// Starts a call whose reply may come later.
    pub fn begin_call(&mut self, client: ClientId, cred: &Cred, call: Call) -> Pending {
        self.next_call += 1;
        let id = CallId(self.next_call);
        let (sender, receiver) = channel();
        self.waiting.insert(id, sender);
        self.feed(FsEvent::Call { id, client, cred: cred.clone(), call });
        match receiver.try_recv() {
            Ok(answer) => Pending::Now(answer),
            Err(_) => Pending::Later(id, receiver),
        }
    }

    /// Stops waiting for a call's reply.
    pub fn abandon(&mut self, id: CallId) {
        self.waiting.remove(&id);
    }

    /// Returns the number of calls that await a reply.
    pub fn blocked(&self) -> usize {
        self.waiting.len()
    }

    /// Makes an internal call as root. Returns `None` instead of waiting if the call blocks.
    pub fn internal_call(&mut self, client: ClientId, call: Call) -> Option<Result<Answer, Errno>> {
        match self.begin_call(client, &Cred::root(), call) {
            Pending::Now(answer) => Some(answer),
            Pending::Later(id, _) => {
                self.abandon(id);
                None
            }
        }
    }

    fn execute_effects(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Reply { id, result, .. } => {
                    if let Some(sender) = self.waiting.remove(&id) {
                        // The caller may have disconnected.
                        let _ = sender.send(result);
                    }
                }
                Effect::Deliver { delivery, client, frame } => self.deliver(delivery, client, frame),
                Effect::Shutdown { client, frame } => {
                    let receivers = self.clients.get_mut(&client).map(|c| std::mem::take(&mut c.receivers));
                    for pipe in receivers.into_iter().flatten().filter_map(|receiver| receiver.pipe) {
                        let bytes = Arc::clone(&frame);
                        pipe.push(Frame { broadcast: None, bytes, delay: Duration::ZERO, last: true });
                    }
                }
                Effect::SwapLayouts { fid, volatile } => {
                    self.wrapped_layouts += usize::from(self.replayed_files.contains(&volatile));
                    if let Err(error) = self.tree.swap(fid, volatile) {
                        tracing::error!(%fid, %volatile, %error, "cannot move the restored data from the volatile file to the file");
                    }
                    // The restore has written only one mirror, so the other mirrors become stale.
                    if let Some(layout) = self.namespace.layout_mut(fid) {
                        layout.write();
                    }
                    self.log_restore(fid);
                }
                Effect::CopyData { from, to } => {
                    if let Err(error) = self.tree.copy_data(from, to) {
                        tracing::error!(%from, %to, %error, "cannot return the restored data to the volatile file");
                    }
                }
                Effect::DropData { fid } => {
                    if let Err(error) = self.tree.drop_data(fid) {
                        tracing::error!(%fid, %error, "cannot remove the data of a released file");
                    }
                    self.log_release(fid);
                }
                Effect::Destroyed { fid } => self.tree.remove(fid),
            }
        }
        if let Some(shared) = self.shared.upgrade() {
            shared.notify();
        }
    }

    fn deliver(&mut self, delivery: DeliveryId, client: ClientId, frame: Arc<[u8]>) {
        let delay = Duration::from_millis(self.faults.delay_ms);
        let Some(receiving) = self.clients.get_mut(&client) else {
            return self.report_later(delivery, Outcome::Failed(Errno::PIPE));
        };
        if receiving.is_silent {
            // Report no outcome for a silent client. The MDT repeats its RPC until the client is evicted
            // (ptlrpc/client.c, `ptlrpc_expire_one_request`).
            return;
        }
        let pipes: Vec<_> = receiving.pipes().cloned().collect();
        if pipes.is_empty() {
            // Only the first MDT that writes to a broken pipe gets an error, and unregisters the copytool.
            // Later deliveries to that pipe are reported as successful, but their lists are lost
            // (`libcfs_kkuc_group_put`). This happens here if the client has only broken pipes.
            let lost = !receiving.receivers.is_empty();
            let outcome = if lost { Outcome::Accepted } else { Outcome::Failed(Errno::AGAIN) };
            return self.report_later(delivery, outcome);
        }
        if self.faults.fail_deliveries > 0 {
            self.faults.fail_deliveries -= 1;
            return self.report_later(delivery, Outcome::Failed(Errno::IO));
        }
        receiving.last = Some(Arc::clone(&frame));
        let outcome = if self.faults.deliver_twice > 0 {
            self.faults.deliver_twice -= 1;
            Outcome::AnswerLost
        } else {
            Outcome::Accepted
        };
        let broadcast = Broadcast::new(delivery, outcome, pipes.len());
        for pipe in pipes {
            let broadcast = Some(Arc::clone(&broadcast));
            let bytes = Arc::clone(&frame);
            pipe.push(Frame { broadcast, bytes, delay, last: false });
        }
    }

    /// Reports a delivery's outcome from another thread, so that the model is not re-entered while its
    /// effects are being executed.
    fn report_later(&self, delivery: DeliveryId, outcome: Outcome) {
        let shared = self.shared.clone();
        std::thread::spawn(move || {
            if let Some(shared) = shared.upgrade() {
                shared.lock().feed(FsEvent::Delivered { delivery, outcome });
            }
        });
    }

    /// Writes each agent's last list into its pipe again.
    pub fn redeliver(&mut self) -> usize {
        let mut count = 0;
        for client in self.clients.values() {
            let Some(last) = &client.last else { continue };
            for pipe in client.pipes() {
                let bytes = Arc::clone(last);
                pipe.push(Frame { broadcast: None, bytes, delay: Duration::ZERO, last: false });
                count += 1;
            }
        }
        count
    }

    /// Attaches a copytool's pipe and returns the number of the registration. Call this before registering
    /// with the model, which may send lists immediately.
    ///
    /// On some Lustre versions, closing the mount root unregisters the copytool. On these versions, the call
    /// fails with EEXIST if a copytool has already registered through the same open root
    /// (`copy_and_ct_start`).
    pub fn attach(
        &mut self,
        client: ClientId,
        root: BorrowedFd<'_>,
        id: u32,
        pipe: OwnedFd,
    ) -> io::Result<u32> {
        let on_close = self.fs.behaviour().close_deregisters;
        if on_close && !self.roots_of(client, root).is_empty() {
            return Err(io::Error::from_raw_os_error(libc::EEXIST));
        }
        let shared = self.shared.clone();
        self.next_registration += 1;
        let number = self.next_registration;
        let report = Box::new(move |broadcast: Option<Arc<Broadcast>>, written: bool| {
            let Some(shared) = shared.upgrade() else { return };
            let mut state = shared.lock();
            if !written {
                state.mark_pipe_broken(client, number);
            }
            let Some((broadcast, outcome)) =
                broadcast.and_then(|broadcast| broadcast.settle(written).map(|outcome| (broadcast, outcome)))
            else {
                return;
            };
            // EPIPE makes the MDT unregister the client. If another copytool has registered on the client in
            // the meantime, that registration must stay. Report a transient error in that case.
            let current = state.clients.get(&client).is_some_and(Client::is_registered);
            let outcome = match outcome {
                Outcome::Failed(Errno::PIPE) if current => Outcome::Failed(Errno::NOTCONN),
                outcome => outcome,
            };
            state.feed(FsEvent::Delivered { delivery: broadcast.delivery, outcome });
        });
        let pipe = AgentPipe::start(pipe, report)?;
        if on_close {
            lease::mark(root, number)?;
        }
        if let Some(client) = self.clients.get_mut(&client) {
            client.receivers.push(Receiver { id, number, pipe: Some(pipe) });
            client.roots.extend(on_close.then_some(number));
        }
        Ok(number)
    }

    /// Undoes [`State::attach`] after the model has rejected the registration.
    pub fn refused(&mut self, client: ClientId, root: BorrowedFd<'_>, number: u32) {
        self.unmark(client, root);
        let Some(client) = self.clients.get_mut(&client) else { return };
        let (refused, others) =
            std::mem::take(&mut client.receivers).into_iter().partition(|r| r.number == number);
        client.receivers = others;
        close_all(refused);
    }

    /// Marks a receiver's pipe as broken. The receiver stays in the client's list.
    fn mark_pipe_broken(&mut self, client: ClientId, number: u32) {
        let Some(mount) = self.clients.get_mut(&client) else { return };
        let Some(receiver) = mount.receivers.iter_mut().find(|receiver| receiver.number == number) else {
            return;
        };
        receiver.pipe = None;
        let receiver = receiver.id;
        self.feed(FsEvent::ReceiverGone { client, receiver });
    }

    /// Removes the registrations of receiver `id`, or of all receivers if `id` is 0.
    pub fn detach(&mut self, client: ClientId, root: Option<BorrowedFd<'_>>, id: u32) {
        if let Some(root) = root {
            self.unmark(client, root);
        }
        let Some(client) = self.clients.get_mut(&client) else { return };
        let (ended, others) =
            std::mem::take(&mut client.receivers).into_iter().partition(|r| id == 0 || r.id == id);
        client.receivers = others;
        close_all(ended);
    }

    /// Returns the numbers with which `lease::mark` has marked the open file description `root`.
    fn roots_of(&self, client: ClientId, root: BorrowedFd<'_>) -> Vec<u32> {
        let marks = self.clients.get(&client).map(|client| client.roots.clone()).unwrap_or_default();
        let own =
            |mark: &u32| lease::is_marked(self.root_fd.as_fd(), *mark) && !lease::is_marked(root, *mark);
        marks.into_iter().filter(own).collect()
    }

    /// Removes the locks that `lease::mark` has placed on `root`. Closing `root` then no longer removes any
    /// registration.
    fn unmark(&mut self, client: ClientId, root: BorrowedFd<'_>) {
        let own = self.roots_of(client, root);
        if let Some(client) = self.clients.get_mut(&client) {
            client.roots.retain(|mark| !own.contains(mark));
        }
        lease::unmark(root);
    }

    /// Polls for changes that are not reported to the server: closed mount roots, written or unlinked files,
    /// and closed volatile files.
    pub fn sync(&mut self) {
        self.sync_at_most(self.tree.len());
    }

    /// Like [`Self::sync`], but checks only a part of a large file system. The next call continues with the next part.
    pub fn sync_briefly(&mut self) {
        self.sync_at_most(MAX_FILES_PER_BRIEF_SYNC);
    }

    fn sync_at_most(&mut self, file_count: usize) {
        self.process_notices();
        let mut closed = Vec::new();
        for (id, client) in &mut self.clients {
            let before = client.roots.len();
            client.roots.retain(|mark| lease::is_marked(self.root_fd.as_fd(), *mark));
            if client.roots.len() < before && !client.is_silent {
                closed.push(*id);
            }
        }
        for client in closed {
            tracing::info!(
                client = client.0,
                "copytool closed its mount root; removing the mount's registrations"
            );
            self.internal_call(client, Call::Unregister { receiver: 0 });
        }
        let mut files = self.tree.fids();
        let first = self.next_synced_file % files.len().max(1);
        files.rotate_left(first);
        self.next_synced_file = if file_count < files.len() { first + file_count } else { 0 };
        for (position, (fid, volatile)) in files.into_iter().enumerate() {
            if position >= file_count && !volatile {
                continue;
            }
            self.refresh(fid);
            if volatile && self.fs.file(fid).is_some() && !self.tree.is_open(fid) {
                self.close_volatile(fid);
            }
        }
    }

    fn close_volatile(&mut self, fid: Fid) {
        let opener = self.fs.file(fid).and_then(|file| file.opens.first().copied()).unwrap_or(ClientId(1));
        self.internal_call(opener, Call::Close { fid });
        self.tree.remove(fid);
    }

    /// Passes the changes to a file since its last check on to the model.
    pub fn refresh(&mut self, fid: Fid) {
        self.refresh_permissions(fid);
        self.follow_inode_version(fid);
        self.log_hsm_state(fid);
        match self.tree.check_for_change(fid) {
            FileChange::Same => {}
            FileChange::Changed => {
                let written = self.internal_call(ClientId(1), Call::Write { fid, version: None });
                if let Some(Err(error)) = written {
                    tracing::warn!(%fid, ?error, "file was written in a state in which a real Lustre would not allow it");
                }
                if self.namespace.layout_mut(fid).is_some_and(Layout::write) {
                    self.log_change(fid, Kind::MirroredWrite, 0);
                }
                self.log_hsm_state(fid);
            }
            FileChange::Unlinked => self.destroy(fid),
        }
    }

    /// Removes a file that has lost its last name. Lustre keeps an open file until its last close. The server
    /// cannot observe that close, so it removes the file immediately.
    pub fn destroy(&mut self, fid: Fid) {
        if self.tree.known(fid).is_some() {
            self.internal_call(ClientId(1), Call::Unlink { fid });
            self.tree.remove(fid);
        }
    }

    /// Returns the path of a file's name number `link`, relative to the root, and whether more names follow.
    pub fn path_of(&mut self, fid: Fid, link: usize) -> Option<(PathBuf, bool)> {
        let tracked = self.namespace.nodes.get(&fid).and_then(|node| {
            Some((self.namespace.path_of(node.links.get(link)?)?, link + 1 < node.links.len()))
        });
        tracked.or_else(|| self.tree.path_of(fid, link))
    }

    /// Passes a `chown` or `chmod` of a file on to the model.
    fn refresh_permissions(&mut self, fid: Fid) {
        let (Some(file), Ok(stat)) = (self.fs.file(fid), self.tree.statx(fid)) else { return };
        let uid = stat.stx_uid;
        let gid = stat.stx_gid;
        let mode = u32::from(stat.stx_mode) & 0o777;
        if (file.uid, file.gid, file.mode) != (uid, gid, mode) {
            self.internal_call(ClientId(1), Call::SetPermissions { fid, uid, gid, mode });
        }
    }

    /// Returns the FID of an open file. A file without a FID gets `wanted` or the next free FID.
    pub fn fid_of(&mut self, fd: BorrowedFd<'_>, wanted: Option<Fid>) -> Result<Fid, Errno> {
        let stat = rustix::fs::fstat(fd).map_err(|error| errno(error.into()))?;
        if !matches!(stat.st_mode & libc::S_IFMT, libc::S_IFREG | libc::S_IFDIR) {
            return Err(Errno(libc::ENOTTY as u16));
        }
        self.fid_of_any_type(fd, wanted)
    }

    /// Like [`Self::fid_of`], but also for symbolic links and special files, which have no Lustre ioctls.
    pub fn fid_of_any_type(&mut self, fd: BorrowedFd<'_>, wanted: Option<Fid>) -> Result<Fid, Errno> {
        let metadata = metadata_of(fd).map_err(errno)?;
        if metadata.is_dir() {
            // A directory is on the same MDT as the files created in it, so look up the MDT for an imaginary
            // file in this directory.
            let inside = self.tree.relative_path(fd).unwrap_or_default().join("file");
            let mdt = self.mdt_for_new_file(&inside);
            return Ok(self.tree.directory_fid(&metadata, mdt));
        }
        if let Some(fid) = self.tree.assigned_fid(&metadata) {
            self.refresh(fid);
            return match wanted {
                Some(wanted) if wanted != fid => Err(Errno::EXIST),
                _ if self.tree.known(fid).is_some() => Ok(fid),
                _ => Err(Errno::NOENT),
            };
        }
        let path = self.tree.relative_path(fd).ok_or(Errno::NOENT)?;
        let volatile_mdt = super::tree::mdt_in_volatile_name(&path);
        let mdt = wanted
            .and_then(crate::mdt::mdt_index_of)
            .or(volatile_mdt)
            .unwrap_or_else(|| self.mdt_for_new_file(&path));
        use std::os::unix::fs::MetadataExt;
        let file = NewFile {
            uid: metadata.uid(),
            gid: metadata.gid(),
            volatile: volatile_mdt.is_some(),
            fid: wanted,
        };
        self.create(ClientId(1), mdt, file, path, fd)
    }

    fn mdt_for_new_file(&mut self, path: &Path) -> u32 {
        self.tree.spread_new_directories(path, self.fs.mdts().len() as u32);
        self.tree.mdt_of_path(path)
    }

    /// Adds a file to the model and to the directory tree.
    pub fn create(
        &mut self,
        client: ClientId,
        mdt: u32,
        file: NewFile,
        path: PathBuf,
        fd: BorrowedFd<'_>,
    ) -> Result<Fid, Errno> {
        let volatile = file.volatile;
        match self.internal_call(client, Call::Create { mdt, file }) {
            Some(Ok(Answer::Fid(fid))) => {
                self.tree.insert(fid, path, fd, volatile).map_err(|error| {
                    if error.kind() != io::ErrorKind::NotFound {
                        tracing::error!(%fid, %error, "cannot link the file into .lustre/fid");
                    }
                    errno(error)
                })?;
                Ok(fid)
            }
            Some(Err(error)) => Err(error),
            Some(Ok(_)) => Err(Errno::PROTO),
            None => Err(Errno::NOTCONN),
        }
    }

    /// Adds a served call to the history.
    pub fn record(&mut self, record: CallRecord) {
        self.serving -= 1;
        if self.calls.len() == MAX_CALLS {
            self.calls.pop_front();
        }
        self.calls.push_back(record);
        if let Some(shared) = self.shared.upgrade() {
            shared.notify();
        }
    }
}

fn close_all(receivers: Vec<Receiver>) {
    receivers.into_iter().filter_map(|receiver| receiver.pipe).for_each(|pipe| pipe.close());
}

/// Returns the errno of an I/O error, or EIO if it has none.
pub fn errno(error: io::Error) -> Errno {
    Errno(error.raw_os_error().and_then(|n| u16::try_from(n).ok()).unwrap_or(Errno::IO.0))
}

/// Derives a client's UUID deterministically from the root directory and the client id.
fn uuid(root: &std::path::Path, client: ClientId) -> String {
    use std::hash::{DefaultHasher, Hash, Hasher};
    let word = |salt: u32| {
        let mut hasher = DefaultHasher::new();
        (root, client.0, salt).hash(&mut hasher);
        hasher.finish()
    };
    let a = word(0);
    let b = word(1);
    format!(
        "{:08x}-{:04x}-4{:03x}-{:04x}-{:012x}",
        a >> 32,
        (a >> 16) & 0xffff,
        a & 0xfff,
        0x8000 | (b >> 48) & 0x3fff,
        b & 0xffff_ffff_ffff
    )
}
