//! Compares the daemon's requests with the MDTs' listings from the configured source: at startup, at
//! intervals, on request, and quickly after a takeover. A predecessor is an earlier daemon that did not stop
//! cleanly.
//!
//! A *round* is one such comparison. The *claim period* is the time after the start (`settle_ms`) in which
//! movers reconnect and report the requests that they are still running. During that period, a mover may
//! still be running a request that the daemon does not know, so the daemon leaves most unknown requests for a
//! later round.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_hsm_core::{Event, OperatorCommandId, OperatorReply};
use coordinatool_hsm_protocol::reconcile::{Reconcile, Reconciled};
use coordinatool_lustre::tunables::Tunables;
use tokio::time::timeout;

use super::error::ListingError;
use super::known_settings::RegistrationState;
use super::log_searches::LogSearches;
use super::observers::{List, ObserverError, Observers, Survey};
use super::predecessors::Watch;
use super::schedule::{self, Previous};
use super::session::{Plan, Session};
use super::{NoSource, Reconciler, Settings, command, stored_predecessors};
use crate::shell::Shell;

/// Interval between reads of the tunables of MDTs on this host.
const SYSFS_POLL_INTERVAL: Duration = Duration::from_secs(60);
/// Interval between reads of the settings from the observers.
const SURVEY_INTERVAL: Duration = Duration::from_secs(10);
/// After a takeover, listings are read in quick succession, and a listing is skipped if the counters in
/// `hsm.agents` have not changed. Listings are skipped for at most this long, because the last listing may
/// have been incomplete: an MDT can omit entries of a list that changes while it is read.
const MAX_COUNTER_AGE: Duration = Duration::from_secs(30);
/// While an administrator uploads a listing, the next round waits. It checks at this interval whether the
/// upload has finished.
const UPLOAD_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A list has stalled if no data has arrived for this long before its failure. An observer gives up after 30 seconds.
const MIN_STALL_TIME: Duration = Duration::from_secs(10);
const ALL_LISTS: &[List] = &[List::ActiveRequests, List::Actions];

/// The task that runs periodic reconciliation.
#[derive(Debug)]
pub struct Periodic {
    shell: Rc<Shell>,
    reconciler: Reconciler,
}

/// Where one listing comes from.
#[derive(Debug, Clone, Copy)]
enum Source<'a> {
    Command(&'a [String]),
    Observers { observers: &'a Observers, survey: &'a Survey, lists: &'a [List] },
}

impl Source<'_> {
    /// Returns whether the listing can include `hsm.actions`.
    fn may_have_log(self) -> bool {
        match self {
            Self::Command(_) => true,
            Self::Observers { lists, .. } => lists.iter().any(|list| matches!(list, List::Actions)),
        }
    }
}

/// The circumstances of one round of reconciliation.
#[derive(Debug)]
struct Round {
    settings: Settings,
    is_claim_period_over: bool,
    /// New requests may be going to a predecessor, so the long list `actions` is read only on request.
    is_urgent: bool,
}

/// A completed reconciliation.
#[derive(Debug)]
struct Outcome {
    report: Reconciled,
    needs_follow_up: bool,
}

/// The state that one round of reconciliation passes to the next.
#[derive(Debug)]
struct History {
    /// The time that the latest round spent reading lists.
    reading_time: Duration,
    /// See [`Previous::unfinished_rounds`].
    unfinished_rounds: u32,
    /// The request counts from before the last listing. Set only if that listing needs no follow-up round.
    counts_before_listing: Option<RequestCounts>,
    searches: LogSearches,
}

/// How many requests the MDTs have sent to each predecessor, according to `hsm.agents`.
#[derive(Debug)]
struct RequestCounts {
    counts: Vec<u64>,
    recorded_at: Instant,
}

impl History {
    /// Forces the next round to read the lists, even if the request counts have not changed.
    fn require_listing(&mut self) {
        self.counts_before_listing = None;
    }

    /// Returns whether the predecessors have received no request since a recent listing.
    fn may_skip_listing(&self, counts: Option<&Vec<u64>>) -> bool {
        self.counts_before_listing.as_ref().is_some_and(|before| {
            counts == Some(&before.counts) && before.recorded_at.elapsed() < MAX_COUNTER_AGE
        })
    }
}

impl Periodic {
    pub fn new(shell: Rc<Shell>, reconciler: Reconciler) -> Self {
        Self { shell, reconciler }
    }

    /// Runs until the task is dropped. `first` is the time that movers get to reconnect and report their
    /// running requests. During that time, the daemon adopts a request only if no mover can be running it.
    pub async fn run(self, first: Duration) {
        tokio::select! {
            () = self.reconcile_when_due(Instant::now() + first) => {}
            () = self.follow_observers() => {}
            () = self.follow_local_tunables() => {}
            () = stored_predecessors::follow(&self.reconciler) => {}
        }
    }

    /// Runs a round of reconciliation when a round is scheduled or requested, when a predecessor is added,
    /// and when the settings change. Returns only when the daemon stops.
    ///
    /// The claim period ends at `claim_period_end`, or earlier if the settings change.
    async fn reconcile_when_due(&self, mut claim_period_end: Instant) {
        let predecessors = &self.reconciler.predecessors;
        let mut settings = self.reconciler.settings.clone();
        let mut history = History {
            reading_time: Duration::ZERO,
            unfinished_rounds: 0,
            counts_before_listing: None,
            searches: LogSearches::new(&self.reconciler, claim_period_end),
        };
        let mut next_round_at = Some(claim_period_end);

        loop {
            self.reconciler.add_predecessors_from_claim_files();
            tokio::select! {
                // A round is more urgent than a search, and may include one.
                biased;
                () = sleep_until(next_round_at) => {}
                () = predecessors.added() => history.require_listing(),
                () = self.reconciler.listing_requested.notified() => {
                    history.require_listing();
                    // A requested listing waits until the movers have had time to report their running
                    // requests.
                    if Instant::now() < claim_period_end {
                        next_round_at =
                            Some(next_round_at.map_or(claim_period_end, |at| at.min(claim_period_end)));
                        continue;
                    }
                }
                changed = settings.changed() => {
                    if changed.is_err() {
                        // The daemon is stopping.
                        return;
                    }
                    history.require_listing();
                    claim_period_end = claim_period_end.min(Instant::now());
                }
                () = sleep_until(Some(history.searches.next_at)) => {
                    let settings = settings.borrow().clone();
                    self.search_if_needed(&settings, &mut history.searches).await;
                    continue;
                }
            }

            // An administrator is uploading a listing. Starting another listing would abort that upload.
            if self.reconciler.has_upload() {
                next_round_at = Some(Instant::now() + UPLOAD_POLL_INTERVAL);
                continue;
            }

            let now = Instant::now();
            let round = Round {
                settings: settings.borrow_and_update().clone(),
                is_claim_period_over: now >= claim_period_end,
                is_urgent: predecessors.watch(now) == Watch::Fast,
            };
            if !self.reconciler.has_listing_source() {
                self.report_no_source();
                next_round_at = None;
                continue;
            }
            self.run_round(&round, &mut history).await;
            next_round_at = self.next_round_at(&round, &history, claim_period_end);
        }
    }

    /// Handles a reload that has removed the source of listings: clears the recorded error, and sends an
    /// error to the callers that still wait for a reconciliation.
    fn report_no_source(&self) {
        let mut state = self.reconciler.state.lock();
        state.failure = None;
        state.log_stalls.record(None);
        state.stuck_restores = None;
        state.foreign_restore = None;
        drop(state);
        for waiter in self.reconciler.take_waiters() {
            let _ = waiter.send(Err(Arc::new(NoSource.into())));
        }
    }

    /// Returns when the round after `previous` is due, if there is one.
    fn next_round_at(
        &self,
        previous: &Round,
        history: &History,
        claim_period_end: Instant,
    ) -> Option<Instant> {
        let now = Instant::now();
        let watch = self.reconciler.predecessors.watch(now);
        let result =
            Previous { reading_time: history.reading_time, unfinished_rounds: history.unfinished_rounds };
        let scheduled = schedule::pause(result, watch, previous.settings.interval).map(|pause| now + pause);

        // During the claim period, a round skips the requests that a mover may be running. Run a round when
        // that period ends, to adopt them.
        if !previous.is_claim_period_over {
            return Some(scheduled.map_or(claim_period_end, |at| at.min(claim_period_end)));
        }

        // Urgent rounds do not count the requests that wait at the MDTs. After the last urgent round, run one
        // more round that counts them.
        if previous.is_urgent && watch != Watch::Fast && self.reconciler.observers().is_some() {
            return Some(now);
        }
        scheduled
    }

    /// Reconciles once, and reports the result to the log, the alerts and the callers that wait for it.
    ///
    /// A round that finds no list to read reports nothing. The callers are answered only by a round that
    /// starts after the claim period.
    async fn run_round(&self, round: &Round, history: &mut History) {
        // A caller expects a complete result, which a round during the claim period cannot give.
        let waiters = if round.is_claim_period_over { self.reconciler.take_waiters() } else { Vec::new() };
        let is_requested = !waiters.is_empty();
        if is_requested {
            history.require_listing();
        }
        history.reading_time = Duration::ZERO;

        let Some(result) = self.reconcile_from_any_source(round, is_requested, history).await else { return };
        let is_finished = result.as_ref().is_ok_and(|outcome| !outcome.needs_follow_up);
        history.unfinished_rounds = if is_finished { 0 } else { history.unfinished_rounds.saturating_add(1) };

        let stalled_observer = result.as_ref().err().and_then(ListingError::stalled_observer);
        self.reconciler.state.lock().log_stalls.record(stalled_observer);

        // Log only the first of several failures in a row. The alert shows the latest one.
        let failure = result.as_ref().err().map(ToString::to_string);
        let previous_failure = std::mem::replace(&mut self.reconciler.state.lock().failure, failure);
        if let Err(failure) = &result
            && previous_failure.is_none()
        {
            tracing::warn!(
                event = "listing_failed",
                "cannot reconcile with the MDTs' request listing: {failure}"
            );
        }

        let result = result.map(|outcome| outcome.report).map_err(Arc::new);
        for waiter in waiters {
            // The caller may have disconnected.
            let _ = waiter.send(result.clone());
        }
    }

    /// Reconciles with a listing from the observers. If there are no observers, or if they fail, uses
    /// `reconcile_command` instead. Returns `None` if no list needs to be read.
    async fn reconcile_from_any_source(
        &self,
        round: &Round,
        is_requested: bool,
        history: &mut History,
    ) -> Option<Result<Outcome, ListingError>> {
        let command = Source::Command(&round.settings.command);
        let Some(observers) = self.reconciler.observers() else {
            return Some(self.reconcile(command, round, history).await);
        };

        match self.reconcile_from_observers(&observers, round, is_requested, history).await? {
            Err(observers_error) if !round.settings.command.is_empty() => {
                let result = self.reconcile(command, round, history).await;
                Some(result.map_err(|command_error| ListingError::BothSources {
                    observers: Box::new(observers_error),
                    command: Box::new(command_error),
                }))
            }
            result => Some(result),
        }
    }

    /// Asks the observers where the MDTs are, and reconciles with their lists. Returns `None` if no list
    /// needs to be read, because the predecessors have received no new request.
    ///
    /// A round is urgent while new requests may be going to a predecessor. An urgent round reads only
    /// `active_requests`, unless a caller waits for its result (`is_requested`). All other rounds also read
    /// the long list `actions`.
    async fn reconcile_from_observers(
        &self,
        observers: &Arc<Observers>,
        round: &Round,
        is_requested: bool,
        history: &mut History,
    ) -> Option<Result<Outcome, ListingError>> {
        let (survey, _has_mdt_moved) = self.survey_and_record(observers).await;
        if survey.servers.is_empty() {
            return Some(Err(self.no_mdt_error(survey)));
        }

        let active = Source::Observers { observers, survey: &survey, lists: &[List::ActiveRequests] };
        let all = Source::Observers { observers, survey: &survey, lists: ALL_LISTS };
        if round.is_urgent {
            // Up to Lustre 2.17.0, a dead predecessor stays registered until an MDT sends it a request. That
            // can take days, and during that time every round is urgent, which means that it reads only
            // `active_requests`. So if an administrator has requested this round, read all lists anyway.
            let source = if is_requested { all } else { active };
            return self.reconcile_unless_unchanged(source, &survey, round, history).await;
        }

        history.require_listing();
        let result = self.reconcile(all, round, history).await;
        if result.is_err() {
            // If the long list `actions` cannot be read, the requests in `active_requests` must still be
            // adopted. The first error is reported.
            let _ = self.reconcile(active, round, history).await;
        }
        Some(result)
    }

    /// Runs an urgent round. Urgent rounds run every few seconds. To save work, this function returns `None`
    /// without reading a list if the MDTs have sent no new requests to the predecessors since a recent
    /// listing.
    async fn reconcile_unless_unchanged(
        &self,
        source: Source<'_>,
        survey: &Survey,
        round: &Round,
        history: &mut History,
    ) -> Option<Result<Outcome, ListingError>> {
        let counts = self.reconciler.predecessors.request_counts(&survey.copytools);
        if history.may_skip_listing(counts.as_ref()) {
            return None;
        }
        history.require_listing();

        let result = self.reconcile(source, round, history).await;
        let has_left_nothing =
            round.is_claim_period_over && result.as_ref().is_ok_and(|outcome| !outcome.needs_follow_up);
        if has_left_nothing {
            history.counts_before_listing =
                counts.map(|counts| RequestCounts { counts, recorded_at: Instant::now() });
        }
        Some(result)
    }

    /// Streams one listing to the core, and waits for its report.
    ///
    /// `round.settings.timeout` applies to the reading and to the wait separately. A complete listing also
    /// updates the known MDT settings, and its report updates the state of the predecessors.
    async fn reconcile(
        &self,
        source: Source<'_>,
        round: &Round,
        history: &mut History,
    ) -> Result<Outcome, ListingError> {
        let (listing, mut session) =
            Session::begin(&self.reconciler, self.plan(source, round.is_claim_period_over));
        let (id, reply) = self.shell.reconcile(listing);
        if round.is_claim_period_over && source.may_have_log() {
            session.start_search();
        }

        let time_limit = round.settings.timeout;
        let began = Instant::now();
        let streamed =
            read(source, time_limit, async |bytes: &[u8]| self.send_steps(id, session.push(bytes)).await)
                .await;
        history.reading_time += began.elapsed();

        // A partial listing would make the requests that it lacks look completed or lost.
        if let Err(error) = streamed.and_then(|()| check_all_mdts_listed(source, &session)) {
            self.send_steps(id, vec![Reconcile::Abort(error.to_string())]).await;
            return Err(error);
        }

        let (last_steps, tunables) = session.end();
        self.send_steps(id, last_steps).await;
        self.record_tunables(&tunables, session.registration_before);

        match timeout(time_limit, reply).await {
            Ok(Ok(OperatorReply::Reconciled(report))) => {
                self.shell.queue_forgotten_archives(history.searches.record(&mut session));
                Ok(Outcome { needs_follow_up: session.record_report(&report), report: *report })
            }
            Ok(Ok(OperatorReply::Refused(reason))) => Err(ListingError::Rejected(reason)),
            Ok(_) => Err(ListingError::Stopping),
            Err(_) => Err(ListingError::NotConfirmed(time_limit)),
        }
    }

    /// Runs the search for forgotten requests that is due between two rounds.
    async fn search_if_needed(&self, settings: &Settings, searches: &mut LogSearches) {
        if !self.reconciler.has_listing_source() || !searches.is_needed(&self.reconciler, settings.interval) {
            return searches.postpone();
        }

        let began = Instant::now();
        match self.read_for_search(settings).await {
            Ok(mut session) => self.shell.queue_forgotten_archives(searches.record(&mut session)),
            Err(error) => {
                // Only a round raises the alert, and the next one can be an hour away.
                if error.stalled_observer().is_some() && self.reconciler.state.lock().failure.is_none() {
                    self.reconciler.listing_requested.notify_one();
                }
                searches.record_failure(&error, began.elapsed());
            }
        }
    }

    /// Reads a listing only to search it. The core does not get the listing.
    async fn read_for_search(&self, settings: &Settings) -> Result<Session, ListingError> {
        // The survey is not recorded, because `follow_observers` would then miss an MDT that has moved.
        let observers = self.reconciler.observers();
        let survey = match &observers {
            Some(observers) => observers.survey().await,
            None => Survey::default(),
        };
        let source = match &observers {
            Some(observers) if !survey.servers.is_empty() => {
                Source::Observers { observers, survey: &survey, lists: ALL_LISTS }
            }
            _ if !settings.command.is_empty() => Source::Command(&settings.command),
            _ => return Err(self.no_mdt_error(survey)),
        };

        let (_, mut session) = Session::begin(&self.reconciler, self.plan(source, true));
        session.start_search();
        let take = async |bytes: &[u8]| {
            session.push(bytes);
            // Let other tasks run between the parts.
            tokio::task::yield_now().await;
        };
        read(source, settings.timeout, take).await?;

        match session.end().0.pop() {
            Some(Reconcile::Abort(reason)) => Err(ListingError::Rejected(reason)),
            _ => Ok(session),
        }
    }

    fn no_mdt_error(&self, survey: Survey) -> ListingError {
        ListingError::NoMdt { fsname: self.reconciler.fsname().to_owned(), observer_errors: survey.errors }
    }

    fn plan(&self, source: Source<'_>, is_claim_period_over: bool) -> Plan {
        let (name, survey) = match source {
            Source::Command(_) => ("reconcile_command", None),
            Source::Observers { survey, .. } => ("observers", Some(survey)),
        };
        Plan {
            source: name.to_owned(),
            all_mdts: survey.is_some_and(|survey| self.reconciler.covers_all_mdts(survey.copytools.mdts())),
            scope: None,
            is_claim_period_over,
            has_active_requests: survey.is_some(),
        }
    }

    async fn send_steps(&self, id: OperatorCommandId, steps: Vec<Reconcile>) {
        for step in steps {
            self.shell.reconcile_step(id, step);
            // Let other tasks run between steps.
            tokio::task::yield_now().await;
        }
    }

    /// Keeps the MDTs' locations and settings up to date, and requests a listing when they change.
    async fn follow_observers(&self) {
        let mut previous = Tunables::default();
        loop {
            if let Some(observers) = self.reconciler.observers() {
                let (survey, has_moved) = self.survey_and_record(&observers).await;

                if has_moved || coordinator_settings(&previous) != coordinator_settings(&survey.tunables) {
                    self.reconciler.listing_requested.notify_one();
                }
                previous = survey.tunables;
            }
            tokio::time::sleep(SURVEY_INTERVAL).await;
        }
    }

    /// Reads the settings from all observers, and records them with the location of each MDT. Also returns
    /// whether an MDT has appeared or moved.
    async fn survey_and_record(&self, observers: &Arc<Observers>) -> (Survey, bool) {
        let registration_before = self.reconciler.registration_state();
        let survey = observers.survey().await;
        let now = Instant::now();
        self.record_tunables(&survey.tunables, registration_before);
        self.reconciler.predecessors.update_gone(&survey.copytools, now);
        let has_moved =
            self.reconciler.state.lock().coverage.update(survey.served(), survey.errors.clone(), now);
        (survey, has_moved)
    }

    async fn follow_local_tunables(&self) {
        loop {
            let fsname = self.reconciler.fsname().to_owned();
            let registration_before = self.reconciler.registration_state();
            // Reading sysfs takes kernel locks and may block.
            match tokio::task::spawn_blocking(move || Tunables::read_here(&fsname)).await {
                Ok(Ok(found)) => self.record_tunables(&found, registration_before),
                Ok(Err(error)) => tracing::debug!("cannot read the tunables of local MDTs: {error}"),
                Err(_) => {}
            }
            tokio::time::sleep(SYSFS_POLL_INTERVAL).await;
        }
    }

    fn record_tunables(&self, found: &Tunables, registration_before: RegistrationState) {
        if let Some(timeout) = self.reconciler.record_tunables(found, registration_before) {
            self.shell.handle(Event::RequestTimeout(timeout));
        }
    }
}

/// Returns the settings of each MDT that decide whether it sends requests.
fn coordinator_settings(tunables: &Tunables) -> Vec<impl PartialEq + use<>> {
    tunables.mdts().values().map(|mdt| (mdt.control, mdt.max_requests)).collect()
}

/// Checks that the listing includes every MDT that the observers reported in `survey`.
fn check_all_mdts_listed(source: Source<'_>, session: &Session) -> Result<(), ListingError> {
    let Source::Observers { survey, .. } = source else { return Ok(()) };
    match survey.copytools.mdts().iter().find(|index| !session.has_mdt(**index)) {
        Some(index) => Err(ListingError::MdtUnmounted(*index)),
        None => Ok(()),
    }
}

async fn sleep_until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time.into()).await,
        None => std::future::pending().await,
    }
}

/// Passes a listing to `take` in parts. After an error, the parts must not be trusted.
async fn read(
    source: Source<'_>,
    limit: Duration,
    mut take: impl AsyncFnMut(&[u8]),
) -> Result<(), ListingError> {
    let (observers, survey, lists) = match source {
        Source::Command(argv) => return Ok(command::run(argv, limit, take).await?),
        Source::Observers { observers, survey, lists } => (observers, survey, lists),
    };

    let deadline = tokio::time::Instant::now() + limit;
    for list in lists {
        for (address, _) in &survey.servers {
            let mut silent_since = Instant::now();
            let take_part = async |bytes: &[u8]| {
                take(bytes).await;
                silent_since = Instant::now();
            };
            let result = tokio::time::timeout_at(deadline, observers.read(address, *list, take_part)).await;
            let Err(source) = result.unwrap_or(Err(ObserverError::ListsTimeout(limit))) else { continue };

            let address = address.clone();
            if *list == List::Actions && silent_since.elapsed() >= MIN_STALL_TIME {
                return Err(ListingError::LogStalled { address, source });
            }
            return Err(ListingError::Observer { address, source });
        }
    }
    Ok(())
}
