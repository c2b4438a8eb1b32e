//! Maps liblustreapi's action handles to their requests.
//!
//! The handles are opaque, so this table stores the associated data by handle address. It is lock-free, so
//! that a child forked at any moment can use its copy.

use std::num::NonZeroU64;
use std::ptr;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicPtr, AtomicU32, AtomicU64, AtomicUsize, Ordering};

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_mover_link::guards::Release;
use lustreapi_sys::{Fid, abi};

use crate::archive_source::StatHash;
use crate::handle::Handle;

/// One attempt at a request, from begin to end.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Attempt {
    pub key: RequestKey,
    /// The data FID that the copytool received.
    pub dfid: Fid,
    /// An `HSMA_*` value.
    pub action: u32,
    /// The refusal counter when the attempt began. Only later refusals stop the attempt.
    pub generation: u64,
    /// The process that began the attempt.
    pub pid: i32,
    pub began_at: Mono,
    /// For a restore, the file's release when the attempt began.
    pub release: Release,
    /// For an archive, the errno of the check of its archive id when the attempt began, or 0.
    pub archive_id_errno: i32,
    /// For an archive, the file's size and mtime when the attempt began.
    pub stat: Option<StatHash>,
    /// The copytool has begun the attempt with `is_error`.
    pub only_reports_failure: bool,
    /// The copytool that runs the attempt.
    pub handle: &'static Handle,
}

const BUCKETS: usize = 256;

static TABLE: [AtomicPtr<Node>; BUCKETS] = [const { AtomicPtr::new(ptr::null_mut()) }; BUCKETS];

/// Value of `Node::hcp` for an unused node.
const FREE: usize = 0;
/// Value of `Node::hcp` while the thread that claimed the node is filling it.
const CLAIMED: usize = 1;

/// Storage for one attempt. Nodes are reused and never freed, so readers need no lock.
struct Node {
    hcp: AtomicUsize,
    cookie: AtomicU64,
    fid: [AtomicU64; 2],
    dfid: [AtomicU64; 2],
    action: AtomicU32,
    generation: AtomicU64,
    pid: AtomicI32,
    began_at: AtomicU64,
    release: AtomicU64,
    archive_id_errno: AtomicI32,
    stat: AtomicU64,
    only_reports_failure: AtomicBool,
    handle: AtomicPtr<Handle>,
    next: *mut Node,
}

fn pack(fid: Fid) -> [u64; 2] {
    [fid.seq, (u64::from(fid.oid) << 32) | u64::from(fid.ver)]
}

fn store(field: &[AtomicU64; 2], fid: Fid) {
    for (field, word) in field.iter().zip(pack(fid)) {
        field.store(word, Ordering::Relaxed);
    }
}

fn load(field: &[AtomicU64; 2]) -> Fid {
    let low = field[1].load(Ordering::Relaxed);
    Fid::new(field[0].load(Ordering::Relaxed), (low >> 32) as u32, low as u32)
}

impl Attempt {
    pub(crate) fn writes_to_archive(&self) -> bool {
        [abi::HSMA_ARCHIVE, abi::HSMA_REMOVE].contains(&self.action)
    }

    /// Returns whether another mover may have the request, so that nothing of this attempt must reach the MDT.
    ///
    /// The other threads of a copytool keep running for a moment after its signal handler has unregistered. The daemon
    /// then waits for the attempts that write to the archive, but gives the restores to other movers.
    pub(crate) fn is_stopped(&self) -> bool {
        let Self { key, handle, generation, action, .. } = *self;
        // A forked child can unregister on its own, or outlast the registration of its parent.
        let has_left = handle.is_unregistered() || handle.shared.is_closed();
        handle.shared.is_stopped(&key, generation) || (action == abi::HSMA_RESTORE && has_left)
    }
}

impl Node {
    fn fill(&self, attempt: &Attempt) {
        self.cookie.store(attempt.key.cookie, Ordering::Relaxed);
        store(&self.fid, attempt.key.fid);
        store(&self.dfid, attempt.dfid);
        self.action.store(attempt.action, Ordering::Relaxed);
        self.generation.store(attempt.generation, Ordering::Relaxed);
        self.pid.store(attempt.pid, Ordering::Relaxed);
        self.began_at.store(attempt.began_at.0, Ordering::Relaxed);
        self.release.store(attempt.release.0, Ordering::Relaxed);
        self.archive_id_errno.store(attempt.archive_id_errno, Ordering::Relaxed);
        self.stat.store(attempt.stat.map_or(0, |stat| stat.0.get()), Ordering::Relaxed);
        self.only_reports_failure.store(attempt.only_reports_failure, Ordering::Relaxed);
        self.handle.store(ptr::from_ref(attempt.handle).cast_mut(), Ordering::Relaxed);
    }

    fn attempt(&self) -> Option<Attempt> {
        let handle = self.handle.load(Ordering::Relaxed);
        // SAFETY: the pointer is null or refers to a handle, and handles are never freed.
        let handle = unsafe { handle.as_ref() }?;
        Some(Attempt {
            key: RequestKey { cookie: self.cookie.load(Ordering::Relaxed), fid: load(&self.fid) },
            dfid: load(&self.dfid),
            action: self.action.load(Ordering::Relaxed),
            generation: self.generation.load(Ordering::Relaxed),
            pid: self.pid.load(Ordering::Relaxed),
            began_at: Mono(self.began_at.load(Ordering::Relaxed)),
            release: Release(self.release.load(Ordering::Relaxed)),
            archive_id_errno: self.archive_id_errno.load(Ordering::Relaxed),
            stat: NonZeroU64::new(self.stat.load(Ordering::Relaxed)).map(StatHash),
            only_reports_failure: self.only_reports_failure.load(Ordering::Relaxed),
            handle,
        })
    }
}

fn bucket(hcp: usize) -> &'static AtomicPtr<Node> {
    // Allocations are 16-byte aligned and have few distinct sizes, so mix the address bits that vary.
    &TABLE[(hcp >> 4 ^ hcp >> 12) % BUCKETS]
}

fn nodes(bucket: &'static AtomicPtr<Node>) -> impl Iterator<Item = &'static Node> {
    let mut next = bucket.load(Ordering::Acquire);
    std::iter::from_fn(move || {
        // SAFETY: nodes are leaked boxes that are initialized before they are published with release
        // ordering, and are never freed.
        let node: &'static Node = unsafe { next.as_ref() }?;
        next = node.next;
        Some(node)
    })
}

/// Stores an attempt. An existing entry for this address is replaced. Such an entry is stale: its handle must
/// have been freed without a call to this library's `llapi_hsm_action_end`.
pub(crate) fn insert(hcp: usize, attempt: &Attempt) {
    take(hcp);

    let bucket = bucket(hcp);
    let node = claim_free_node(bucket).unwrap_or_else(|| add_claimed_node(bucket));
    node.fill(attempt);
    // Publish the address last, so that a reader never finds a partly filled node.
    node.hcp.store(hcp, Ordering::Release);
}

fn claim_free_node(bucket: &'static AtomicPtr<Node>) -> Option<&'static Node> {
    nodes(bucket)
        .find(|node| node.hcp.compare_exchange(FREE, CLAIMED, Ordering::Acquire, Ordering::Relaxed).is_ok())
}

/// Allocates a node, and links it in at the front of the bucket's list.
fn add_claimed_node(bucket: &'static AtomicPtr<Node>) -> &'static Node {
    let node = Box::into_raw(Box::new(Node {
        hcp: AtomicUsize::new(CLAIMED),
        cookie: AtomicU64::new(0),
        fid: Default::default(),
        dfid: Default::default(),
        action: AtomicU32::new(0),
        generation: AtomicU64::new(0),
        pid: AtomicI32::new(0),
        began_at: AtomicU64::new(0),
        release: AtomicU64::new(0),
        archive_id_errno: AtomicI32::new(0),
        stat: AtomicU64::new(0),
        only_reports_failure: AtomicBool::new(false),
        handle: AtomicPtr::new(ptr::null_mut()),
        next: ptr::null_mut(),
    }));

    let mut head = bucket.load(Ordering::Acquire);
    loop {
        // SAFETY: the node is not published yet, so no other thread can access it.
        unsafe { (*node).next = head };
        match bucket.compare_exchange_weak(head, node, Ordering::AcqRel, Ordering::Acquire) {
            // SAFETY: nodes are never freed.
            Ok(_) => return unsafe { &*node },
            Err(seen) => head = seen,
        }
    }
}

/// Returns the attempt for an action handle.
pub(crate) fn get(hcp: usize) -> Option<Attempt> {
    nodes(bucket(hcp)).find(|node| node.hcp.load(Ordering::Acquire) == hcp)?.attempt()
}

/// Removes and returns the attempt for an action handle. Call it before the handle is freed.
pub(crate) fn take(hcp: usize) -> Option<Attempt> {
    if hcp <= CLAIMED {
        return None;
    }
    let node = nodes(bucket(hcp)).find(|node| node.hcp.load(Ordering::Acquire) == hcp)?;
    let attempt = node.attempt();
    node.hcp.compare_exchange(hcp, FREE, Ordering::AcqRel, Ordering::Relaxed).ok()?;
    attempt
}

fn all() -> impl Iterator<Item = (&'static Node, Attempt)> {
    TABLE
        .iter()
        .flat_map(nodes)
        .filter(|node| node.hcp.load(Ordering::Acquire) > CLAIMED)
        .filter_map(|node| node.attempt().map(|attempt| (node, attempt)))
}

/// Returns the attempts that a newly forked process has copied from its parent.
pub(crate) fn inherited() -> impl Iterator<Item = Attempt> {
    all().map(|(_, attempt)| attempt)
}

/// Returns the running attempt for a request, ignoring attempts that only acknowledge a cancel.
pub(crate) fn find_running(handle: &Handle, key: &RequestKey) -> Option<Attempt> {
    all().map(|(_, attempt)| attempt).find(|attempt| {
        attempt.key == *key && attempt.action != abi::HSMA_CANCEL && ptr::eq(attempt.handle, handle)
    })
}

/// Removes an attempt that a forked child completed. The child freed its copy of the handle, and the parent's
/// copy is never freed.
pub(crate) fn remove_ended_in_child(handle: &Handle, key: &RequestKey, cancel: bool) {
    for (node, attempt) in all() {
        let acknowledges = attempt.action == abi::HSMA_CANCEL;
        if attempt.key == *key && acknowledges == cancel && ptr::eq(attempt.handle, handle) {
            node.hcp.store(FREE, Ordering::Release);
        }
    }
}

/// Returns whether this copytool has any running attempt in this process.
pub(crate) fn any(handle: &Handle) -> bool {
    all().any(|(_, attempt)| ptr::eq(attempt.handle, handle))
}

/// Returns whether any copytool runs a RESTORE in this process.
pub(crate) fn any_restore() -> bool {
    all().any(|(_, attempt)| attempt.action == abi::HSMA_RESTORE)
}

/// Returns whether this copytool runs an ARCHIVE or a REMOVE in this process.
pub(crate) fn any_write(handle: &Handle) -> bool {
    all().any(|(_, attempt)| ptr::eq(attempt.handle, handle) && attempt.writes_to_archive())
}
