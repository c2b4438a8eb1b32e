//! Queries the locator asynchronously for the tape and host of a request's archived copy.
//!
//! A request waits for the result up to the configured time. After that, it is queued as if there were no
//! locator.
//!
//! A request is *reclassified* when it moves to another queue (class). Its *rank* is the priority, share,
//! tape and eligible hosts that select this queue.

use std::collections::VecDeque;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::RequestKey;
use rustc_hash::FxHashMap;

use super::DispatchTimer;
use super::movers::Movers;
use super::priorities::Rank;
use super::queues::ClassKey;
use super::{Dispatch, Overdue};
use crate::config::HostRule;
use crate::context::{Context, SLICE_SIZE};
use crate::ids::{Handle, HostId, MoverId, TapeId};
use crate::lookup::{LocateRequest, Located, Location};
use crate::table::{HostFilter, State};

/// The maximum number of locator queries in progress.
const MAX_QUERIES_IN_PROGRESS: usize = 1024;
/// The maximum length of a tape or host name, in bytes.
const MAX_NAME_BYTES: usize = 255;

/// The location of one request.
#[derive(Debug, Clone, Copy)]
struct KnownLocation {
    /// `TapeId::AWAITING_LOCATOR` until the request is located, or `NONE` if it is not on a tape.
    tape: TapeId,
    host_filter: Option<HostFilter>,
    position: u64,
}

/// The position of a copy for which the locator has returned no position. Such a copy sorts last on its tape.
const UNKNOWN_POSITION: u64 = u64::MAX;

/// The tape and the eligible movers of a request, as derived from the location of its archived copy.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequestLocation {
    /// `TapeId::AWAITING_LOCATOR` while the locator has not replied, or `NONE` if the copy is not on a tape.
    pub tape: TapeId,
    /// `None` if the location does not restrict the movers.
    pub host_filter: Option<HostFilter>,
}

/// A deadline for a request, as (time, handle, generation).
type Due = (Mono, Handle, u32);

/// The known locations and the pending locator queries.
#[derive(Debug, Default)]
pub(crate) struct Locations {
    known: FxHashMap<Handle, KnownLocation>,
    /// Requests that have not been sent to the locator yet, as (handle, generation).
    pub(super) waiting: VecDeque<(Handle, u32)>,
    in_progress: usize,
    /// When each request stops waiting for the locator.
    timeouts: VecDeque<Due>,
    /// When each failed query is repeated.
    retries: VecDeque<Due>,
}

impl Locations {
    /// Returns the request's position on its tape, or [`UNKNOWN_POSITION`].
    pub(super) fn position(&self, handle: Handle) -> u64 {
        self.known.get(&handle).map_or(UNKNOWN_POSITION, |known| known.position)
    }

    /// Queues the failed locator queries again once their retry delay is over. `scanned` counts the handled
    /// queries, up to `SLICE_SIZE`.
    fn repeat_failed_queries(&mut self, now: Mono, scanned: &mut usize) {
        while *scanned < SLICE_SIZE && self.retries.front().is_some_and(|&(at, _, _)| at <= now) {
            *scanned += 1;
            if let Some((_, handle, generation)) = self.retries.pop_front() {
                self.waiting.push_back((handle, generation));
            }
        }
    }

    /// Marks the location of a request as outdated. The copy's position on the tape is kept, because the
    /// tape's queue may still use that position as the request's sort key.
    fn mark_outdated(&mut self, handle: Handle) {
        if let Some(known) = self.known.get_mut(&handle) {
            known.tape = TapeId::OUTDATED;
            known.host_filter = None;
        }
    }

    fn is_pending(&self, handle: Handle) -> bool {
        self.known.get(&handle).is_some_and(|known| known.tape == TapeId::AWAITING_LOCATOR)
    }
}

impl Dispatch {
    /// Queues a locator query for a request.
    pub(super) fn locate_later(&mut self, cx: &Context, handle: Handle) {
        let Some(locating) = &cx.config.locating else {
            return;
        };
        let generation = cx.table.at(handle).generation;
        let until = cx.now.mono + locating.wait;
        // Keep the old position: it is the key under which the request may still be in its tape's ordered
        // set.
        let position = self.locations.position(handle);
        self.locations
            .known
            .insert(handle, KnownLocation { tape: TapeId::AWAITING_LOCATOR, host_filter: None, position });
        self.locations.waiting.push_back((handle, generation));
        self.locations.timeouts.push_back((until, handle, generation));
        self.schedule_location_timer(cx);
    }

    /// Discards the location of a request.
    pub(super) fn forget_location(&mut self, handle: Handle) {
        self.locations.known.remove(&handle);
    }

    /// Returns the tape and the eligible hosts of a request that is being reclassified. Queries the locator
    /// again if the location is unknown or outdated.
    pub(super) fn recompute_location(
        &mut self,
        cx: &Context,
        key: &ClassKey,
        handle: Handle,
    ) -> RequestLocation {
        // Use no location in two cases: the locator does not apply to this kind of request, or the search for
        // a missing copy has already chosen a mover.
        let redirected = self.redirected_to(handle);
        if redirected.is_some() || !cx.config.locates(key.kind) {
            self.locations.mark_outdated(handle);
            return RequestLocation { tape: TapeId::NONE, host_filter: redirected };
        }

        // If the host that the locator named has disconnected, the locator may now name another host.
        let is_host_away = match key.host_filter {
            HostFilter::Host(host) => self.movers.connected_of(&[host]).next().is_none(),
            HostFilter::Any | HostFilter::Set(_) => false,
        };
        if let Some(&KnownLocation { tape, host_filter, .. }) = self.locations.known.get(&handle) {
            let is_query_open = tape == TapeId::AWAITING_LOCATOR;
            let is_valid = tape != TapeId::OUTDATED && !is_host_away;
            if is_query_open || is_valid {
                return RequestLocation { tape, host_filter };
            }
        }

        self.locate_later(cx, handle);
        RequestLocation { tape: TapeId::AWAITING_LOCATOR, host_filter: None }
    }

    /// Returns the next requests to send to the locator, or `None` if no query can start now.
    ///
    /// The requests leave the waiting list, and count as in progress until `locator_answered` gets their
    /// results. At most `MAX_QUERIES_IN_PROGRESS` are in progress at a time.
    pub(crate) fn take_locator_queries(&mut self, cx: &mut Context) -> Option<Vec<LocateRequest>> {
        let mut queries = Vec::new();
        let mut budget = SLICE_SIZE;
        while self.locations.in_progress + queries.len() < MAX_QUERIES_IN_PROGRESS && budget > 0 {
            budget -= 1;
            let Some((handle, generation)) = self.locations.waiting.pop_front() else {
                break;
            };
            let request = cx.table.at(handle);

            // The request may have completed, or stopped waiting for the locator.
            if request.generation != generation || !self.locations.is_pending(handle) {
                continue;
            }
            queries.push(LocateRequest {
                key: request.key(),
                action: request.kind.action(),
                archive_id: self.classes.at(request.class).key.archive_id,
                // The preferred host is filled in below.
                focus: None,
                data: cx.table.data.at(request.data).bytes[..].into(),
            });
        }

        set_preferred_hosts(cx, &self.movers, &mut queries);
        // The budget keeps a step short even if most entries are for completed requests.
        if budget == 0 {
            cx.request_next_step();
        }
        self.locations.in_progress += queries.len();
        (!queries.is_empty()).then_some(queries)
    }

    /// Applies a locator result and returns the request's new rank. After moving the request, the caller must
    /// call [`Self::review_tape_later`].
    pub(crate) fn locator_answered(
        &mut self,
        cx: &Context,
        key: RequestKey,
        located: Located,
    ) -> Option<(Handle, Rank)> {
        self.locations.in_progress = self.locations.in_progress.saturating_sub(1);
        let handle = cx.table.find(key).filter(|&handle| self.locations.is_pending(handle))?;
        match located {
            Located::At(location) => self.store_location(cx, handle, &location),
            Located::Failed if cx.config.locating.as_ref().is_some_and(|locating| locating.retry) => {
                let at = cx.now.mono + cx.config.client_grace;
                self.locations.retries.push_back((at, handle, cx.table.at(handle).generation));
                self.schedule_location_timer(cx);
                None
            }
            Located::Failed => self.store_location(cx, handle, &Location::default()),
        }
    }

    /// Stores the location of a request's copy. Returns the request's new rank, with which the caller moves
    /// it to the queue of its tape and host.
    ///
    /// For a running request, the location is discarded and the result is `None`. A tape or host name that is
    /// empty or too long is ignored, and `locator_host` decides whether the host restricts the request.
    fn store_location(
        &mut self,
        cx: &Context,
        handle: Handle,
        location: &Location,
    ) -> Option<(Handle, Rank)> {
        let request = cx.table.at(handle);
        if request.state == State::Running {
            // If the request is requeued, it will be located again.
            let nowhere = KnownLocation { tape: TapeId::NONE, host_filter: None, position: UNKNOWN_POSITION };
            self.locations.known.insert(handle, nowhere);
            return None;
        }

        let key = self.classes.at(request.class).key;
        let host = valid_name(&location.host).and_then(|name| self.required_host(cx, name, key.archive_id));
        let mut host_filter = host.map(HostFilter::Host);

        // Only one mover can hold a tape, so all requests for the tape get the same eligible hosts as its
        // first request.
        let mut tape = TapeId::NONE;
        if let Some(name) = valid_name(&location.tape) {
            tape = self.tapes.intern(key.archive_id, name, host_filter.unwrap_or(HostFilter::Any));
            host_filter = Some(self.tapes.at(tape).host_filter);
        }

        let position = location.position.unwrap_or(UNKNOWN_POSITION);
        self.locations.known.insert(handle, KnownLocation { tape, host_filter, position });
        Some((handle, Rank { priority: key.priority, share: key.share, tape, host_filter }))
    }

    /// Applies `locator_host` to the host that the locator has named. Returns the host to which the request
    /// is restricted, if any. The name of a returned host is never removed from the host table.
    fn required_host(&mut self, cx: &Context, name: &str, archive_id: u32) -> Option<HostId> {
        let is_required = match cx.config.locating.as_ref()?.host {
            HostRule::Ignore => false,
            HostRule::Strict => true,
            HostRule::Soft => {
                let mover = self.movers.at(self.movers.mover_named(name)?);
                mover.is_connected() && mover.serves(archive_id)
            }
        };
        if is_required { self.movers.pin_if_room(name) } else { None }
    }

    /// Handles expired locator deadlines. Returns the next request that must be queued without a location.
    ///
    /// Call it repeatedly until it returns `None`. `scanned` counts the deadlines that these calls have
    /// handled. After `SLICE_SIZE` of them, the rest are left to the timer.
    pub(super) fn next_locator_timeout(&mut self, cx: &Context, scanned: &mut usize) -> Option<Overdue> {
        let now = cx.now.mono;

        self.locations.repeat_failed_queries(now, scanned);

        // Stop waiting for queries that take too long, unless the configuration requires a location.
        let requires_location = cx.config.locating.as_ref().is_some_and(|locating| locating.retry);
        while *scanned < SLICE_SIZE && self.locations.timeouts.front().is_some_and(|&(at, _, _)| at <= now) {
            *scanned += 1;
            let Some((_, handle, generation)) = self.locations.timeouts.pop_front() else { break };
            // The request may have completed, and its handle may have been reused.
            let is_same_request = cx.table.at(handle).generation == generation;
            if !requires_location && is_same_request && self.locations.is_pending(handle) {
                let key = cx.table.at(handle).key();
                tracing::warn!(
                    %key,
                    "the tape locator did not reply within locator_wait_ms; queuing the request without a \
                     location"
                );
                if let Some((handle, rank)) = self.store_location(cx, handle, &Location::default()) {
                    return Some(Overdue::Unlocated(handle, rank));
                }
            }
        }

        self.schedule_location_timer(cx);
        None
    }

    fn schedule_location_timer(&mut self, cx: &Context) {
        let fronts = [self.locations.timeouts.front(), self.locations.retries.front()];
        let first = fronts.into_iter().flatten().map(|&(at, _, _)| at.max(cx.now.mono)).min();
        self.timers.arm(DispatchTimer::Locations, first);
    }
}

fn valid_name(name: &Option<String>) -> Option<&str> {
    name.as_deref().filter(|name| !name.is_empty() && name.len() <= MAX_NAME_BYTES)
}

/// Sets the preferred host of each query to a random one of the least loaded movers.
fn set_preferred_hosts(cx: &mut Context, movers: &Movers, queries: &mut [LocateRequest]) {
    if queries.is_empty() {
        return;
    }
    let named: Vec<MoverId> =
        movers.connected_movers().filter(|&mover| movers.at(mover).host.is_some()).collect();
    let least = named.iter().map(|&mover| movers.at(mover).load()).min();
    let idle: Vec<MoverId> =
        named.into_iter().filter(|&mover| Some(movers.at(mover).load()) == least).collect();
    if idle.is_empty() {
        return;
    }
    for query in queries {
        let chosen = idle[cx.random(idle.len())];
        query.focus = Some(movers.at(chosen).id.to_string());
    }
}
