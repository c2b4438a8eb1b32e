//! One reconciliation: converts the bytes of a listing into steps under the adoption rule, and records the
//! result.
//!
//! The *adoption rule* ([`coordinatool_hsm_core::adoption`]) decides which requests the daemon may adopt. A
//! *predecessor* is an earlier daemon that did not stop cleanly. A copytool has *departed* if two listings
//! show that it is no longer registered.

use std::time::{Duration, Instant};

use coordinatool_hsm_core::adoption::{AdoptableRequests, AdoptionRule, SeenRecords};
use coordinatool_hsm_core::forgotten::{Findings, ForgottenRequests, ListedMdts, LogSearch};
use coordinatool_hsm_protocol::reconcile::{Listing, Reconcile, Reconciled};
use coordinatool_lustre::feed::Feed;
use coordinatool_lustre::tunables::{Control, Tunables};

use super::condition::Unadopted;
use super::known_settings::RegistrationState;
use super::predecessors::Evidence;
use super::{AdoptionScope, Reconciler};

/// Describes a listing before it is read.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    /// The origin of the listing, for the report.
    pub source: String,
    pub all_mdts: bool,
    /// Overrides `reconcile_adopt`.
    pub scope: Option<AdoptionScope>,
    /// See [`AdoptionRule::is_claim_period_over`].
    pub is_claim_period_over: bool,
    /// See [`AdoptionRule::has_active_requests`].
    pub has_active_requests: bool,
}

#[derive(Debug)]
pub(crate) struct Session {
    reconciler: Reconciler,
    feed: Feed,
    rule: AdoptionRule,
    pub began: Instant,
    /// The state of the daemon's registration when the listing began.
    pub registration_before: RegistrationState,
    /// The unregistered copytools whose requests the next listing can adopt.
    unconfirmed_departures: Vec<Box<str>>,
    search: Option<RunningSearch>,
}

/// The search of a listing for forgotten requests.
#[derive(Debug)]
struct RunningSearch {
    log: LogSearch,
    /// The number of predecessors that had been added when the listing began.
    predecessors: u64,
    /// Set when the listing has been read to its end, with the number of its records and the time that it took.
    end: Option<(ListedMdts, u64, Duration)>,
}

/// The result of a [`RunningSearch`].
#[derive(Debug)]
pub(super) struct FinishedSearch {
    pub findings: Findings,
    pub records: u64,
    pub reading_time: Duration,
    /// The longest `hsm.loop_period` in the listing.
    pub loop_period: Option<Duration>,
    /// The number of predecessors that the search covers. `None` if the listing lacks an MDT.
    pub searched_predecessors: Option<u64>,
}

impl Session {
    /// Determines the adoption rule for one listing. Returns the session, and the description with which the
    /// core starts the reconciliation. This function reads the mount's client UUID, so it can block.
    pub(crate) fn begin(reconciler: &Reconciler, plan: Plan) -> (Listing, Self) {
        let began = Instant::now();
        let scope = plan.scope.unwrap_or_else(|| reconciler.settings.borrow().adopt);
        let own_uuid = reconciler.client_uuid().map(Into::into);

        let state = reconciler.state.lock();
        let rule = AdoptionRule {
            scope: scope.into(),
            own_uuid,
            archive_ids: state.archive_ids.clone(),
            predecessors: reconciler.predecessors.adoptable(),
            departed: state.departures.departed(state.clock.now().mono),
            is_claim_period_over: plan.is_claim_period_over,
            has_active_requests: plan.has_active_requests,
            seen: SeenRecords::default(),
        };
        let adopt = rule.for_core(reconciler.mount.is_some());

        let session = Self {
            reconciler: reconciler.clone(),
            feed: Feed::new(&reconciler.fsname),
            rule,
            began,
            registration_before: reconciler.registration_state(),
            unconfirmed_departures: Vec::new(),
            search: None,
        };
        (Listing { source: plan.source, all_mdts: plan.all_mdts, adopt }, session)
    }

    /// Parses the next bytes, and returns the steps that are now complete.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Vec<Reconcile> {
        let mut steps = self.feed.push(bytes);
        self.search(&steps);
        self.rule.apply_to_steps(&mut steps, &self.feed.contents().copytools);
        steps
    }

    /// Ends the input. Returns the last steps and the MDTs' settings.
    pub(crate) fn end(&mut self) -> (Vec<Reconcile>, Tunables) {
        let (mut steps, summary) = self.feed.end();
        self.search(&steps);
        let is_complete = steps.last() == Some(&Reconcile::End);
        let contents = self.feed.contents();
        self.rule.apply_to_steps(&mut steps, &contents.copytools);

        // A listing that contradicts the rule is aborted, but it still shows which copytools are registered.
        if is_complete && contents.shows_requests() {
            let mut state = self.reconciler.state.lock();
            let now = state.clock.now().mono;
            self.unconfirmed_departures = state.departures.update(&self.rule, &contents.copytools, now);
        }

        if steps.last() == Some(&Reconcile::End)
            && let Some(search) = &mut self.search
        {
            let settings = || summary.tunables.mdts().values();
            let mdts = ListedMdts {
                is_complete: self.reconciler.covers_all_mdts(contents.copytools.mdts()),
                are_enabled: settings().filter_map(|mdt| mdt.control).all(|state| state == Control::Enabled),
                max_requests: settings().filter_map(|mdt| mdt.max_requests).min(),
            };
            search.end = Some((mdts, summary.records, self.began.elapsed()));
        }
        (steps, summary.tunables)
    }

    /// Also searches the listing for forgotten requests. Call it before the first bytes.
    pub(super) fn start_search(&mut self) {
        let predecessors = self.reconciler.predecessors.additions();
        self.search = Some(RunningSearch { log: LogSearch::default(), predecessors, end: None });
    }

    fn search(&mut self, steps: &[Reconcile]) {
        if let Some(search) = &mut self.search {
            search.log.read(steps);
        }
    }

    /// Returns `None` if the listing was not searched, or not read to its end.
    pub(super) fn finish_search(&mut self, forgotten: &mut ForgottenRequests) -> Option<FinishedSearch> {
        let RunningSearch { log, predecessors, end } = self.search.take()?;
        let (mdts, records, reading_time) = end?;
        let contents = self.feed.contents();
        let now = self.reconciler.state.lock().clock.now().mono;
        let findings = forgotten.update(log, &self.rule, &contents.copytools, mdts, now);
        self.reconciler.state.lock().foreign_restore.clone_from(&findings.foreign_restore);
        Some(FinishedSearch {
            findings,
            records,
            reading_time,
            loop_period: contents.loop_period,
            searched_predecessors: if mdts.is_complete { Some(predecessors) } else { None },
        })
    }

    /// Returns whether the listing has the lists of this MDT.
    pub(super) fn has_mdt(&self, index: u32) -> bool {
        self.feed.contents().copytools.mdts().contains(&index)
    }

    /// Records the core's report. Returns whether another listing is needed soon.
    pub(crate) fn record_report(self, report: &Reconciled) -> bool {
        let contents = self.feed.contents();
        let has_request_list = contents.shows_requests();
        let can_adopt = self.rule.scope != AdoptableRequests::None
            && (self.rule.own_uuid.is_some() || self.rule.scope == AdoptableRequests::All);
        let is_unfinished = report.undecided > 0 || (can_adopt && report.left > 0);
        let is_conclusive = has_request_list && self.rule.is_claim_period_over && !is_unfinished;

        let evidence = Evidence {
            copytools: &contents.copytools,
            own_uuid: self.rule.own_uuid.as_deref(),
            covers_all_mdts: self.reconciler.covers_all_mdts(contents.copytools.mdts()),
            is_conclusive,
            began: self.began,
        };
        self.reconciler.predecessors.update(&evidence, Instant::now());

        self.reconciler.state.lock().lacks_request_list = !has_request_list;
        if has_request_list && self.rule.is_claim_period_over {
            let unadopted = self.reason_for_not_adopting(report, can_adopt);
            self.reconciler.state.lock().unadopted = unadopted;
        }
        is_unfinished || (can_adopt && !self.unconfirmed_departures.is_empty())
    }

    /// If requests without a live copytool were not adopted, returns the reason.
    ///
    /// Only the first reason that applies is returned.
    fn reason_for_not_adopting(&self, report: &Reconciled, can_adopt: bool) -> Option<Unadopted> {
        let SeenRecords { orphaned_requests, requests_for_other_archives, .. } = self.rule.seen;
        let Reconciled {
            left: deferred_requests,
            undecided: failed_mdt_queries,
            elsewhere: requests_of_other_copytools,
            ..
        } = *report;

        // A request is orphaned if it belongs to a predecessor, or to a copytool that is no longer
        // registered.
        if !can_adopt
            && deferred_requests > 0
            && (orphaned_requests > 0 || !self.unconfirmed_departures.is_empty())
        {
            return Some(if self.rule.scope == AdoptableRequests::None {
                Unadopted::AdoptionOff
            } else {
                Unadopted::OwnUuidUnknown
            });
        }
        if orphaned_requests > 0 && failed_mdt_queries > 0 {
            return Some(Unadopted::MdtQueryFailed(failed_mdt_queries));
        }

        // The reasons below apply only if the reconciliation has attributed a request to another copytool.
        if requests_of_other_copytools == 0 {
            return None;
        }
        if requests_for_other_archives > 0 {
            return Some(Unadopted::OtherArchives(requests_for_other_archives));
        }
        if let Some(uuid) = self.unconfirmed_departures.first() {
            return Some(Unadopted::DepartureUnconfirmed(uuid.clone()));
        }
        let predecessors = self.reconciler.predecessors.list();
        let without_uuid = predecessors.into_iter().find(|predecessor| predecessor.uuid.is_none())?;
        Some(Unadopted::UnknownClient { host: without_uuid.host, count: requests_of_other_copytools })
    }
}
