//! Reconciles the daemon's requests with the listings of the MDTs.
//!
//! A listing comes from the observers or from a command ([`periodic`]), or from an administrator, possibly on
//! another thread. It reaches the core in steps: [`super::shell::Shell::reconcile`] starts the comparison,
//! and a `Session` parses the bytes into steps for [`super::shell::Shell::reconcile_step`].
//! [`coordinatool_hsm_core::adoption`] decides which unknown requests the core may adopt, in particular those
//! of the [`predecessors`].

pub mod command;
pub(crate) mod condition;
pub(crate) mod error;
pub(crate) mod forgotten_restores;
mod known_settings;
mod log_searches;
pub(crate) mod observers;
pub mod periodic;
pub mod predecessors;
mod schedule;
pub(crate) mod session;
mod stored_predecessors;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_config::defaults;
use coordinatool_hsm_core::adoption::{AdoptableRequests, Departures};
use coordinatool_hsm_core::forgotten::foreign_restores::ForeignRestore;
use coordinatool_hsm_protocol::action::{Action, ActionItem};
use coordinatool_hsm_protocol::reconcile::{Adopt, Listing, Reconciled};
use coordinatool_lustre::feed::Feed;
use coordinatool_lustre::health::Health;
use coordinatool_lustre::link::CurrentMount;
use coordinatool_lustre::mount::Mount;
use coordinatool_lustre::tunables::{MdtWarning, Tunables};
use coordinatool_system::clock::Clock;
use lustreapi_sys::Fid;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};

use self::condition::{Condition, Coverage, LogStalls, Unadopted};
use self::error::ListingError;
use self::forgotten_restores::StuckRestores;
use self::known_settings::{KnownSettings, RegistrationState};
use self::observers::Observers;
use self::predecessors::Predecessors;
use crate::security::settings::SecuritySettings;

/// Settings of periodic reconciliation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The command that lists the MDTs' requests, split into words. Empty if there is none.
    pub command: Vec<String>,
    /// Time between runs. With zero, the command runs only once, at startup.
    pub interval: Duration,
    /// Timeout of one run.
    pub timeout: Duration,
    pub adopt: AdoptionScope,
}

/// Which listed requests the daemon may adopt if it does not have them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdoptionScope {
    None,
    /// Requests that the MDT sent to this client mount, to a predecessor, or to a copytool that is no longer
    /// registered.
    Own,
    /// All requests. Only safe if the file system has no other copytool.
    All,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            command: Vec::new(),
            interval: defaults::reconcile_interval_sec(),
            timeout: defaults::reconcile_timeout_sec(),
            adopt: AdoptionScope::Own,
        }
    }
}

impl AdoptionScope {
    /// Returns the adoption rule for this mount.
    pub fn on(self, mount: Option<&Mount>) -> Adopt {
        match (self, mount) {
            (Self::None, _) | (_, None) => Adopt::Nothing,
            (Self::All, Some(_)) => Adopt::All,
            (Self::Own, Some(mount)) => match mount.uuid() {
                Ok(uuid) => Adopt::Agent(uuid.into()),
                Err(error) => {
                    log_uuid_error(&error);
                    Adopt::Nothing
                }
            },
        }
    }
}

/// The core has its own type, because the released [`AdoptionScope::on`] reads from a mount.
impl From<AdoptionScope> for AdoptableRequests {
    fn from(scope: AdoptionScope) -> Self {
        match scope {
            AdoptionScope::None => Self::None,
            AdoptionScope::Own => Self::Own,
            AdoptionScope::All => Self::All,
        }
    }
}

fn log_uuid_error(error: &std::io::Error) {
    tracing::warn!(
        "cannot read the UUID of this Lustre client: {error}; the daemon will not adopt unknown requests \
         that an MDT lists (if no other copytool is registered, `reconcile_adopt all` adopts them)"
    );
}

/// Shared state for processing MDT listings and for querying the MDTs.
#[derive(Debug, Clone)]
pub struct Reconciler {
    fsname: Arc<str>,
    mount: Option<CurrentMount>,
    settings: watch::Receiver<Settings>,
    /// The MDTs' tunables, as far as listings or sysfs have reported them.
    mdts: Arc<Mutex<KnownSettings>>,
    sequences: Arc<Sequences>,
    predecessors: Predecessors,
    state: Arc<Mutex<State>>,
    /// Makes the periodic task read a listing soon.
    listing_requested: Arc<Notify>,
}

/// The result of a reconciliation from the configured source.
pub(crate) type RunResult = Result<Reconciled, Arc<ListingError>>;

/// The state that outlasts one reconciliation.
#[derive(Debug, Default)]
struct State {
    observers: Option<Arc<Observers>>,
    /// The archives that this daemon serves. Empty means all.
    archive_ids: Vec<u32>,
    coverage: Coverage,
    departures: Departures,
    /// The clock of the times in `departures`.
    clock: Clock,
    unadopted: Option<Unadopted>,
    stuck_restores: Option<StuckRestores>,
    foreign_restore: Option<ForeignRestore>,
    /// Whether the repair of forgotten restores waits for another search.
    is_repairing_restores: bool,
    /// The error of the latest reconciliation from the configured source.
    failure: Option<String>,
    log_stalls: LogStalls,
    /// The callers that wait for the next reconciliation from the configured source.
    waiters: Vec<oneshot::Sender<RunResult>>,
    lacks_request_list: bool,
    has_logged_uuid_error: bool,
    /// Counts the uploads of listings that are in progress: each upload holds a clone of this `Arc`.
    uploads: Arc<()>,
}

/// A reconciliation was requested, but the daemon has no source of listings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "cannot reconcile: the daemon has no source for the MDTs' request lists; set `observers` or \
     `reconcile_command` in coordinatool.conf, or pipe a listing into `ctool hsm reconcile`"
)]
pub(crate) struct NoSource;

/// A cache that maps FID sequences to MDT indexes. A sequence never moves to another MDT.
#[derive(Debug, Default)]
struct Sequences {
    known: Mutex<BTreeMap<u64, u32>>,
    /// Held while `find_mdts` queries Lustre.
    query_lock: Mutex<()>,
}

/// Maximum number of cached sequences. One sequence covers about 100,000 files of one client.
const MAX_CACHED_SEQUENCES: usize = 100_000;

impl Reconciler {
    pub fn new(fsname: &str, mount: Option<CurrentMount>, settings: watch::Receiver<Settings>) -> Self {
        Self {
            fsname: fsname.into(),
            mount,
            settings,
            mdts: Arc::default(),
            sequences: Arc::default(),
            predecessors: Predecessors::default(),
            state: Arc::default(),
            listing_requested: Arc::default(),
        }
    }

    /// Applies the key `observers` and the archives that the daemon serves. Call it at startup and after each
    /// reload.
    pub(crate) fn configure(&self, security: &SecuritySettings, archive_ids: &[u32]) {
        let addresses = security.observers();
        let certificate = if addresses.is_empty() { None } else { security.certificate_files() };
        let mut state = self.state.lock();
        state.archive_ids = archive_ids.to_vec();

        // Keep what is known about the observers unless their settings have changed.
        match (&state.observers, &certificate) {
            (Some(observers), Some(certificate)) if observers.has_settings(addresses, certificate) => return,
            (None, None) => return,
            _ => {}
        }

        state.observers = certificate
            .map(|paths| Arc::new(Observers::new(addresses.to_vec(), paths, Arc::clone(&self.fsname))));
        state.coverage = Coverage::default();
        self.listing_requested.notify_one();
    }

    /// Returns the handle through which earlier daemons are reported.
    pub fn predecessors(&self) -> Predecessors {
        self.predecessors.clone()
    }

    /// Returns the UUID under which the MDTs list this daemon's mount, or `None` if there is no mount or the
    /// UUID cannot be read. Does the same I/O as [`Reconciler::begin`].
    pub fn client_uuid(&self) -> Option<String> {
        let uuid = self.mount.as_ref()?.get().uuid();
        if let Err(error) = &uuid
            && !std::mem::replace(&mut self.state.lock().has_logged_uuid_error, true)
        {
            log_uuid_error(error);
        }
        uuid.ok()
    }

    /// Adds a predecessor for each claim file that the guard has deleted. The guard is the check that
    /// excludes a second daemon.
    fn add_predecessors_from_claim_files(&self) {
        let Some(mount) = &self.mount else { return };
        let claims = std::mem::take(&mut mount.health().predecessors);
        for claim in claims {
            tracing::warn!(
                "{claim} did not stop cleanly; reconciliation recovers the requests that the MDTs sent to it"
            );
            self.predecessors.add_claim(&claim, self.client_uuid().as_deref());
        }
    }

    fn observers(&self) -> Option<Arc<Observers>> {
        self.state.lock().observers.clone()
    }

    fn has_listing_source(&self) -> bool {
        self.observers().is_some() || !self.settings.borrow().command.is_empty()
    }

    /// Returns whether `listed` includes every MDT of the file system. It is false while the MDTs are not
    /// known.
    fn covers_all_mdts(&self, listed: &BTreeSet<u32>) -> bool {
        let mdts = self.health().mdts;
        !mdts.is_empty() && mdts.is_subset(listed)
    }

    /// Requests a reconciliation from the configured source. Its listing begins after this call, and not
    /// before the movers have had `settle_ms` to reconnect. The receiver may be dropped.
    pub(crate) fn request_run(&self) -> Result<oneshot::Receiver<RunResult>, NoSource> {
        if !self.has_listing_source() {
            return Err(NoSource);
        }
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        state.waiters.retain(|waiter| !waiter.is_closed());
        state.waiters.push(sender);
        self.listing_requested.notify_one();
        Ok(receiver)
    }

    fn take_waiters(&self) -> Vec<oneshot::Sender<RunResult>> {
        std::mem::take(&mut self.state.lock().waiters)
    }

    /// Marks the start of an upload. No listing from the configured source starts until the returned value is
    /// dropped.
    pub(crate) fn start_upload(&self) -> Arc<()> {
        Arc::clone(&self.state.lock().uploads)
    }

    fn has_upload(&self) -> bool {
        Arc::strong_count(&self.state.lock().uploads) > 1
    }

    pub(crate) fn condition(&self) -> Condition {
        let mdts = self.health().mdts;
        let has_listing_source = self.has_listing_source();
        let predecessors = self.predecessors.list();
        let state = self.state.lock();
        Condition {
            has_listing_source,
            has_lustre: self.mount.is_some(),
            failure: state.failure.clone(),
            blocked_log: state.log_stalls.blocked_observer().map(ToString::to_string),
            lacks_request_list: state.lacks_request_list,
            predecessors,
            unadopted: state.unadopted.clone(),
            stuck_restores: state.stuck_restores.clone(),
            foreign_restore: state.foreign_restore.clone(),
            unserved_mdts: if state.observers.is_some() {
                state.coverage.unserved(&mdts)
            } else {
                Vec::new()
            },
            observer_errors: state.coverage.errors.clone(),
        }
    }

    /// Starts a listing that covers only some MDTs and uses the configured adoption rule. Queries the kernel
    /// for the mount's name and reads a file, but never waits for an MDT.
    pub fn begin(&self, source: &str) -> (Listing, Feed) {
        let scope = self.settings.borrow().adopt;
        let listing = Listing { source: source.to_owned(), all_mdts: false, adopt: self.adopt(scope) };
        (listing, Feed::new(&self.fsname))
    }

    /// Returns the adoption rule for a listing that uses `scope` instead of the configured scope. Does the
    /// same I/O as [`Reconciler::begin`].
    pub fn adopt(&self, scope: AdoptionScope) -> Adopt {
        scope.on(self.mount.as_ref().map(CurrentMount::get).as_deref())
    }

    pub(crate) fn registration_state(&self) -> RegistrationState {
        RegistrationState::of(&self.health())
    }

    /// Records the MDTs' tunables and logs each suspicious setting once. Returns the shortest request
    /// timeout, which determines the keepalive interval. `before` is the state of the registration before the
    /// tunables were read.
    ///
    /// Also requests a renewal of the registration if an MDT has dropped it.
    pub(crate) fn record_tunables(&self, found: &Tunables, before: RegistrationState) -> Option<Duration> {
        let after = self.registration_state();
        let mut known = self.mdts.lock();
        for warning in known.record(found, before, after, Instant::now()) {
            tracing::warn!("{warning}");
        }

        if known.has_dropped(after) {
            self.mount.iter().for_each(CurrentMount::request_registration_renewal);
        }
        known.tunables().shortest_timeout()
    }

    /// Records that an MDT has sent a list of requests, which shows that its coordinator is enabled.
    pub(crate) fn record_action_list(&self, items: &[ActionItem]) {
        // `hsm_control=purge` sends cancels even while the coordinator is disabled.
        if let Some(item) = items.iter().find(|item| item.action != Action::Cancel) {
            self.mdts.lock().record_request(item.fid.seq, Instant::now());
        }
    }

    /// Returns the FID sequences that [`Self::find_mdts`] must look up before [`Self::obstacles`] is called.
    pub(crate) fn sequences_for_obstacles(&self) -> BTreeSet<u64> {
        self.mdts.lock().sequences()
    }

    /// Returns conditions that may stop MDTs from sending requests. They are only known for MDTs whose
    /// requests or tunables were listed. `sent_by_mdt` is the number of unfinished requests that each MDT has
    /// sent to this daemon.
    pub fn obstacles(&self, sent_by_mdt: &BTreeMap<u32, u64>) -> Vec<MdtWarning> {
        let mdt_of_sequence = self.known_mdts(&self.sequences_for_obstacles());
        let registration = self.registration_state();
        self.mdts.lock().obstacles(sent_by_mdt, &mdt_of_sequence, registration)
    }

    /// Returns the lowest known `hsm.max_requests` of the MDTs.
    pub(crate) fn max_requests(&self) -> Option<u64> {
        self.mdts.lock().tunables().mdts().values().filter_map(|mdt| mdt.max_requests).min()
    }

    /// Returns the state of the copytool registration and of the guard against a second daemon.
    pub(crate) fn health(&self) -> Health {
        self.mount.as_ref().map(|mount| mount.health().clone()).unwrap_or_default()
    }

    /// Queries Lustre for the MDT of each FID sequence and caches the results. Blocks while a required MDT is
    /// unavailable; concurrent calls return immediately.
    pub fn find_mdts(&self, sequences: &BTreeSet<u64>) {
        let (Some(mount), Some(_query_lock)) = (&self.mount, self.sequences.query_lock.try_lock()) else {
            return;
        };
        let mount = mount.get();
        for &seq in sequences {
            if !self.sequences.known.lock().contains_key(&seq)
                && let Ok(mdt) = mount.mdt_of(Fid::new(seq, 1, 0))
            {
                let mut known = self.sequences.known.lock();
                if known.len() >= MAX_CACHED_SEQUENCES {
                    known.clear();
                }
                known.insert(seq, mdt);
            }
        }
    }

    /// Returns the cached MDT indexes of these sequences.
    pub fn known_mdts(&self, sequences: &BTreeSet<u64>) -> BTreeMap<u64, u32> {
        let known = self.sequences.known.lock();
        sequences.iter().filter_map(|seq| Some((*seq, *known.get(seq)?))).collect()
    }

    /// Returns the file's pending HSM action on its MDT, and whether it was sent to a copytool. Blocks while
    /// the MDT is unavailable.
    pub fn action_of(&self, fid: Fid) -> Option<(Action, bool)> {
        self.mount.as_ref()?.get().action_of(fid).ok().flatten()
    }

    /// Returns `None` if the daemon runs without Lustre.
    pub(crate) fn mount(&self) -> Option<Arc<Mount>> {
        self.mount.as_ref().map(CurrentMount::get)
    }

    pub fn fsname(&self) -> &str {
        &self.fsname
    }
}
