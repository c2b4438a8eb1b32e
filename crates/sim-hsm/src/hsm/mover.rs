//! The state of a simulated mover: the production state machine of `libcoordinatool_client.so` and a model of
//! a copytool.

use std::collections::BTreeMap;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::{Action, ActionItem, RequestKey};
use coordinatool_hsm_protocol::shim::{Shim, ShimConfig};
use coordinatool_mover_link::guards::Release;
use coordinatool_sim_common::network::LinkId;
use lustre_sim::mdt::ClientId;
use lustreapi_sys::Fid;

use super::scenario::MoverPlan;

pub struct Mover {
    /// The generated behavior of this mover.
    pub plan: MoverPlan,
    /// Incremented at each start and crash. Events for an earlier value are dropped.
    pub incarnation: u64,
    /// The Lustre client mount of the current process.
    pub client: ClientId,
    /// The state machine, while the process is running.
    pub shim: Option<Shim>,
    /// The connections, by the state machine's connection number.
    pub links: BTreeMap<u64, LinkId>,
    /// Copies in progress.
    pub attempts: BTreeMap<u64, Attempt>,
    /// Number of the last attempt.
    pub last_attempt: u64,
    /// The daemon process that accepted the connection on which the mover last received data.
    pub connection_boot: u64,
    /// The process is paused until this time. Its connections stay open.
    pub paused_until: u64,
    /// The last connection on which the mover has sent its first report.
    pub reported_conn: Option<u64>,
}

/// Whether the library can still stop an attempt.
#[derive(Debug, Clone, Copy)]
pub enum Stage {
    /// The library checks the lease before each step.
    Checked,
    /// The attempt will change the archive without a further check. An ARCHIVE has read `content`.
    Writing { content: Option<u64> },
    /// The write has ended at this time, and its result is not reported yet.
    Ending { since: u64, content: Option<u64> },
}

/// One thread of the copytool.
#[derive(Debug, Clone)]
pub struct Attempt {
    /// The request that the thread works on.
    pub item: ActionItem,
    /// The request was revoked, so the thread must not report anything to the MDT.
    pub dead: bool,
    /// Whether the copytool has begun the action.
    pub begun: bool,
    /// The daemon process that dispatched the request.
    pub boot: u64,
    /// Whether the mover acknowledged a cancel. The request then no longer counts as running on this mover.
    pub cancel_acked: bool,
    /// Whether the mover reported that it cannot cancel the request. The MDT and a restarted daemon both
    /// treat that report as the completion of the request.
    pub cannot_cancel: bool,
    /// Whether the mover received a cancel for the request, even if the copytool ignored it.
    pub cancel_received: bool,
    /// Number of remaining copy steps.
    pub steps: u64,
    /// The volatile file that a restore writes to.
    pub volatile: Option<Fid>,
    /// The data version sampled when the action began.
    pub data_version: u64,
    /// The error so far as a positive errno, or 0.
    pub error: i32,
    /// For an archive: the file's data is in Lustre, so reading it does not block on a restore.
    pub readable: bool,
    pub stage: Stage,
    /// When the copytool received the request.
    pub received_at: u64,
    /// For a remove: the library has the file open, with a Lustre file lease.
    pub has_file_lease: bool,
    /// For a restore: the file's release at the first check.
    pub release: Option<Release>,
}

impl Mover {
    /// Creates a mover that has not started yet.
    pub fn new(plan: MoverPlan) -> Self {
        Self {
            plan,
            incarnation: 0,
            client: ClientId(0),
            shim: None,
            links: BTreeMap::new(),
            attempts: BTreeMap::new(),
            last_attempt: 0,
            connection_boot: 0,
            paused_until: 0,
            reported_conn: None,
        }
    }

    /// Starts the mover process.
    pub fn start(&mut self, client: ClientId, fsname: &str) {
        self.incarnation += 1;
        self.client = client;
        let [max_archive, max_restore, max_remove] = self.plan.limits;
        self.shim = Some(Shim::new(ShimConfig {
            client_id: self.plan.id.clone(),
            fsname: fsname.to_owned(),
            archive_ids: self.plan.archives.clone(),
            max_archive,
            max_restore,
            max_remove,
            ..ShimConfig::default()
        }));
    }

    /// Returns the next deadline of the state machine.
    pub fn next_deadline(&self) -> Option<Mono> {
        self.shim.as_ref().and_then(Shim::next_deadline)
    }

    /// Discards the state of the mover process.
    pub fn crash(&mut self) {
        self.incarnation += 1;
        self.paused_until = 0;
        self.reported_conn = None;
        self.shim = None;
        self.links.clear();
        self.attempts.clear();
    }

    /// Returns whether an attempt may continue: the mover still holds the request and its lease is valid.
    pub fn may_continue(&self, now: Mono, attempt: &Attempt) -> bool {
        let Some(shim) = &self.shim else { return false };
        !attempt.dead && shim.holds(&attempt.item.key()) && self.lease_holds(now)
    }

    /// Returns whether the mover is running, and either has a valid lease or uses no lease.
    ///
    /// The copytool continues for as long as its library considers the lease valid. The result therefore
    /// shows whether the copytool continues its work, even if the library is wrong about the lease.
    pub fn lease_holds(&self, now: Mono) -> bool {
        self.shim.as_ref().is_some_and(|shim| shim.lease_until().is_none_or(|until| until > now))
    }

    /// Returns a running request that is the same as `item` or conflicts with it on the same file.
    ///
    /// Only requests dispatched by daemon process `since` or later count.
    pub fn conflicts_with(&self, item: &ActionItem, since: u64) -> Option<RequestKey> {
        let clash = |other: &ActionItem| {
            other.key() == item.key()
                || (other.fid == item.fid
                    // A RESTORE never waits for an ARCHIVE, because the ARCHIVE may be blocked reading the
                    // released file.
                    && !(other.action == Action::Archive && item.action == Action::Restore))
        };
        self.running(since).find(|attempt| clash(&attempt.item)).map(|attempt| attempt.item.key())
    }

    /// Returns whether the mover runs a request that daemon process `since` or a later one has dispatched.
    pub fn has_running_work(&self, since: u64) -> bool {
        self.running(since).next().is_some()
    }

    fn running(&self, since: u64) -> impl Iterator<Item = &Attempt> {
        self.attempts.values().filter(move |a| a.begun && !a.dead && !a.cancel_acked && a.boot >= since)
    }

    /// Returns the number of held requests of one kind that count toward the mover's limit: those dispatched
    /// by daemon process `since` or later.
    pub fn holding(&self, action: Action, since: u64) -> usize {
        let counts = |a: &&Attempt| a.item.action == action && !a.dead && !a.cancel_acked && a.boot >= since;
        self.attempts.values().filter(counts).count()
    }
}
