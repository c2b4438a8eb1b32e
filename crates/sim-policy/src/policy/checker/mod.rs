//! Checks each call against the true state of the site. The checker does not use the engine's decision logic.
//!
//! Lustre cannot make an action depend on a path, an extended attribute or a copy. The checker therefore
//! compares an action with the state that the site had at the worker's last query *in the same step*. An
//! action without such a query is a violation.

mod actions;
mod catalogs;
mod convergence;
mod deletions;
mod index;
mod pools;
mod runs;
mod undelete;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::policy::Action;
use coordinatool_policy_core::ports::{Load, Record};
use coordinatool_policy_core::{Fid, Step};

use self::actions::Inspection;
use self::deletions::History;
use self::index::Purge;
use self::pools::DroppedMirror;
use self::runs::{ClockHold, Prohibition, RunWatch};
use self::undelete::Recreated;
use super::Check;
use super::scenario::Rules;
use super::site::Site;
use super::workers::Role;

/// The history of a run.
#[derive(Debug, Default)]
pub struct Ledger {
    /// The number of changes to the file system so far.
    pub changes: u64,
    pub last_handled: Fid,
    pub history: History,
    /// The rules as they were when the administrator last enabled them.
    pub approved: Option<Rules>,
    pub completed_at_call: BTreeMap<Fid, u64>,
    pub lost_copies: BTreeSet<Fid>,
    pub revived: BTreeSet<Fid>,
    /// The files that a user had protected when they were released. A file leaves this set when it is
    /// restored, or when an inspection finds that it is no longer protected.
    pub protected_releases: BTreeSet<Fid>,
    /// The deleted files for which an undelete has started.
    pub undeleted: BTreeSet<Fid>,
    /// The new file that last received each deleted file's copy.
    rebound: BTreeMap<Fid, Fid>,
    /// For each file whose copy an undelete has moved to another FID, the content of the copy that was moved
    /// last.
    rebound_contents: BTreeMap<Fid, u32>,
    imported: BTreeSet<Fid>,
    deleted_at_ms: BTreeMap<Fid, u64>,
    /// The deleted files whose archive copy was recorded in their row of the index.
    known_copies: BTreeSet<Fid>,
    /// The files for which a rule has submitted a remove request.
    removed: BTreeSet<Fid>,
    purges: [Option<Purge>; 2],
    swept_at_call: u64,
    clock_holds: BTreeMap<String, ClockHold>,
    /// The OSTs that were seen above the high watermark.
    were_full: [bool; 4],
}

/// The rule that a worker executes, with the rule's settings and action.
#[derive(Debug)]
pub struct Intent {
    pub rules: Rules,
    pub rule: String,
    pub action: Action,
}

/// The checker's observations of one worker.
#[derive(Debug, Default)]
pub struct Watch {
    intent: Option<Rc<Intent>>,
    /// The error of the system clock when the worker was created or took its last step.
    pub clock_error_seconds: Option<i64>,
    pub opened_at_call: u64,
    /// Whether this is the catalog writer. It reads all rows too, but that does not count as a scan.
    pub is_catalog_writer: bool,
    read_catalog_queue_at_call: u64,
    /// The OSTs' usage at the last query, less the files released since.
    used_bytes: [u64; 4],
    /// The usage at the last query, unless a file has been released since.
    measured_bytes: Option<[u64; 4]>,
    run: RunWatch,
    /// The mirrors that the current run has tried to drop.
    dropped_mirrors: Vec<DroppedMirror>,
    pub step: StepWatch,
}

/// The checker's observations during one step of a worker: the state of the site at the start of the step,
/// and at each of the worker's queries.
#[derive(Debug, Default)]
pub struct StepWatch {
    first_call: u64,
    started_ms: u64,
    engine_time: Timestamp,
    has_clock_jumped: bool,
    new_hold: Option<ClockHold>,
    /// The reason why the rule must not act in this step, if there is one.
    prohibition: Option<Prohibition>,
    has_read_controls: bool,
    used_bytes_before_batch: Option<[u64; 4]>,
    healthy_osts: [bool; 4],
    /// For each MDT: the requests that the daemon had when the rule queried its load, and those submitted since.
    pub occupied_slots: BTreeMap<usize, u64>,
    pub has_claim: bool,
    pub records: Vec<Record>,
    pub load: Option<Load>,
    pub inspected: BTreeMap<Fid, Inspection>,
    pub with_good_copy: Vec<Fid>,
    pub without_remove: Vec<Fid>,
    is_undelete: bool,
    recreated: Option<Recreated>,
}

impl Watch {
    pub fn new(intent: Option<Rc<Intent>>) -> Self {
        Self { intent, ..Self::default() }
    }

    pub fn observe_catalog_queue(&mut self, call: u64) {
        self.read_catalog_queue_at_call = call;
    }

    pub fn restart(&mut self) {
        *self = Self::new(self.intent.take());
    }
}

impl Site {
    pub fn begin_step(&self, watch: &mut Watch) {
        let previous_error = watch.clock_error_seconds.take();
        watch.step = StepWatch {
            first_call: self.report.calls,
            started_ms: self.now_ms,
            engine_time: self.engine_time(),
            has_clock_jumped: previous_error.is_some_and(|error| error != self.clock_error_seconds),
            ..StepWatch::default()
        };

        // Count the check here, because a correct rule removes nothing while a changelog gap is open.
        let is_remove_rule =
            watch.intent.as_ref().is_some_and(|intent| matches!(intent.action, Action::Remove { .. }));
        if is_remove_rule && self.has_open_gap(watch) {
            Check::GapSuspendsRemovals.reached();
        }
    }

    /// Records and checks a successful step of the active engine.
    pub fn end_step(&mut self, watch: &mut Watch, role: Role, step: Step) {
        if let (Role::Reader { mdt }, Step::Idle) = (role, step) {
            self.observe_end_of_log(watch, mdt);
        }
        if let (Some(intent), Some(hold)) = (&watch.intent, watch.step.new_hold) {
            self.ledger.clock_holds.insert(intent.rule.clone(), hold);
        }
        self.check_end_of_watermark_run(watch);
    }
}
