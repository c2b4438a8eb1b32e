//! Queries the locator asynchronously for the tape and host of a request's archived copy.
//!
//! A request waits for the result up to the configured time. After that, it is queued as if there were no
//! locator.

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
use crate::table::{Place, State};

/// The maximum number of locator queries in progress.
const MAX_QUERIES_IN_PROGRESS: usize = 1024;
/// The maximum length of a tape or host name, in bytes.
const MAX_NAME_BYTES: usize = 255;

/// The location of one request.
#[derive(Debug, Clone, Copy)]
struct KnownLocation {
    /// `TapeId::PENDING` until the request is located, or `NONE` if it is not on a tape.
    tape: TapeId,
    place: Option<Place>,
    position: u64,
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
    overdue: VecDeque<Due>,
    /// When each failed query is repeated.
    again: VecDeque<Due>,
}

impl Locations {
    /// Returns the request's position on its tape, or `u64::MAX` (sorted last) if it is unknown.
    pub(super) fn position(&self, handle: Handle) -> u64 {
        self.known.get(&handle).map_or(u64::MAX, |known| known.position)
    }

    fn is_pending(&self, handle: Handle) -> bool {
        self.known.get(&handle).is_some_and(|known| known.tape == TapeId::PENDING)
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
        self.locations.known.insert(handle, KnownLocation { tape: TapeId::PENDING, place: None, position });
        self.locations.waiting.push_back((handle, generation));
        self.locations.overdue.push_back((until, handle, generation));
        self.arm_locations(cx);
    }

    /// Discards the location of a request.
    pub(super) fn forget_location(&mut self, handle: Handle) {
        self.locations.known.remove(&handle);
    }

    /// Returns the tape and the place of a request that is being reclassified. Queries the locator again if
    /// the location is outdated.
    ///
    /// The tape is `TapeId::PENDING` while the locator has not replied. The place is `None` if the location
    /// does not restrict the movers.
    pub(super) fn recompute_location(
        &mut self,
        cx: &Context,
        key: &ClassKey,
        handle: Handle,
    ) -> (TapeId, Option<Place>) {
        // The search for a missing copy overrides the locator.
        let redirected = self.redirected_to(handle);
        if redirected.is_some() || !cx.config.locates(key.kind) {
            if let Some(known) = self.locations.known.get_mut(&handle) {
                // Keep the position: the request may still be in its tape's ordered set.
                known.tape = TapeId::LAPSED;
                known.place = None;
            }
            return (TapeId::NONE, redirected);
        }

        // If the located host has disconnected, the locator may now name another one.
        let is_host_away =
            matches!(key.place, Place::Host(host) if self.movers.connected_of(&[host]).next().is_none());
        match self.locations.known.get(&handle) {
            Some(known)
                if known.tape == TapeId::PENDING || (known.tape != TapeId::LAPSED && !is_host_away) =>
            {
                (known.tape, known.place)
            }
            // The request has no location, or its location has lapsed, or its host is disconnected.
            _ => {
                self.locate_later(cx, handle);
                (TapeId::PENDING, None)
            }
        }
    }

    /// Returns the next requests to send to the locator.
    ///
    /// The requests leave the waiting list, and count as in progress until `located` gets their results. At
    /// most `MAX_QUERIES_IN_PROGRESS` are in progress at a time.
    pub(crate) fn locate(&mut self, cx: &mut Context) -> Option<Vec<LocateRequest>> {
        let mut sought = Vec::new();
        let mut budget = SLICE_SIZE;
        while self.locations.in_progress + sought.len() < MAX_QUERIES_IN_PROGRESS && budget > 0 {
            budget -= 1;
            let Some((handle, generation)) = self.locations.waiting.pop_front() else {
                break;
            };
            let request = cx.table.at(handle);

            // The request may have completed, or stopped waiting for the locator.
            if request.generation != generation || !self.locations.is_pending(handle) {
                continue;
            }
            sought.push(LocateRequest {
                key: request.key(),
                action: request.kind.action(),
                archive_id: self.classes.at(request.class).key.archive_id,
                focus: None,
                data: cx.table.data.at(request.data).bytes[..].into(),
            });
        }

        set_preferred_hosts(cx, &self.movers, &mut sought);
        if budget == 0 {
            cx.slice_later();
        }
        self.locations.in_progress += sought.len();
        (!sought.is_empty()).then_some(sought)
    }

    /// Applies a locator result and returns the request's new rank. After moving the request, the caller must
    /// call [`Self::review_tape_later`].
    pub(crate) fn located(
        &mut self,
        cx: &Context,
        key: RequestKey,
        located: Located,
    ) -> Option<(Handle, Rank)> {
        self.locations.in_progress = self.locations.in_progress.saturating_sub(1);
        let handle = cx.table.find(key).filter(|&handle| self.locations.is_pending(handle))?;
        match located {
            Located::At(location) => self.settle_location(cx, handle, &location),
            Located::Failed if cx.config.locating.as_ref().is_some_and(|locating| locating.retry) => {
                let at = cx.now.mono + cx.config.client_grace;
                self.locations.again.push_back((at, handle, cx.table.at(handle).generation));
                self.arm_locations(cx);
                None
            }
            Located::Failed => self.settle_location(cx, handle, &Location::default()),
        }
    }

    /// Stores the location of a request. Returns its new rank unless it is already running.
    ///
    /// For a running request, the location is discarded. A tape or host name that is empty or too long is
    /// ignored, and `locator_host` decides whether the host restricts the request.
    fn settle_location(
        &mut self,
        cx: &Context,
        handle: Handle,
        location: &Location,
    ) -> Option<(Handle, Rank)> {
        let request = cx.table.at(handle);
        if request.state == State::Running {
            // If the request is requeued, it will be located again.
            let nowhere = KnownLocation { tape: TapeId::NONE, place: None, position: u64::MAX };
            self.locations.known.insert(handle, nowhere);
            return None;
        }

        let key = self.classes.at(request.class).key;
        let host = valid_name(&location.host).and_then(|name| self.required_host(cx, name, key.archive_id));
        let mut place = host.map(Place::Host);

        // All requests for one tape use the same place, which the first request determined.
        let mut tape = TapeId::NONE;
        if let Some(name) = valid_name(&location.tape) {
            tape = self.tapes.intern(key.archive_id, name, place.unwrap_or(Place::Any));
            place = Some(self.tapes.at(tape).place);
        }

        let position = location.position.unwrap_or(u64::MAX);
        self.locations.known.insert(handle, KnownLocation { tape, place, position });
        Some((handle, Rank { priority: key.priority, share: key.share, tape, place }))
    }

    /// Applies `locator_host` to the host that the locator has named. Returns the host to which the request
    /// is restricted, and pins its name.
    fn required_host(&mut self, cx: &Context, name: &str, archive_id: u32) -> Option<HostId> {
        let is_required = match cx.config.locating.as_ref()?.host {
            HostRule::Ignore => false,
            HostRule::Strict => true,
            HostRule::Soft => {
                let mover = self.movers.at(self.movers.mover_named(name)?);
                mover.is_connected() && mover.serves(archive_id)
            }
        };
        if is_required { self.movers.pin_located(name) } else { None }
    }

    /// Handles expired locator deadlines. Returns the next request that must be queued without a location.
    ///
    /// Call it repeatedly until it returns `None`. `scanned` counts the deadlines that these calls have
    /// handled. After `SLICE_SIZE` of them, the rest are left to the timer.
    pub(super) fn locations_due(&mut self, cx: &Context, scanned: &mut usize) -> Option<Overdue> {
        let now = cx.now.mono;

        // Repeat the queries that have failed.
        while *scanned < SLICE_SIZE && self.locations.again.front().is_some_and(|&(at, _, _)| at <= now) {
            *scanned += 1;
            if let Some((_, handle, generation)) = self.locations.again.pop_front() {
                self.locations.waiting.push_back((handle, generation));
            }
        }

        // Stop waiting for queries that take too long, unless the configuration requires a location.
        let retry = cx.config.locating.as_ref().is_some_and(|locating| locating.retry);
        while *scanned < SLICE_SIZE && self.locations.overdue.front().is_some_and(|&(at, _, _)| at <= now) {
            *scanned += 1;
            let Some((_, handle, generation)) = self.locations.overdue.pop_front() else { break };
            let is_same_request = cx.table.at(handle).generation == generation;
            if !retry && is_same_request && self.locations.is_pending(handle) {
                let key = cx.table.at(handle).key();
                tracing::warn!(
                    %key,
                    "the tape locator did not reply within locator_wait_ms; queuing the request without a \
                     location"
                );
                if let Some((handle, rank)) = self.settle_location(cx, handle, &Location::default()) {
                    return Some(Overdue::Unlocated(handle, rank));
                }
            }
        }

        self.arm_locations(cx);
        None
    }

    fn arm_locations(&mut self, cx: &Context) {
        let fronts = [self.locations.overdue.front(), self.locations.again.front()];
        let first = fronts.into_iter().flatten().map(|&(at, _, _)| at.max(cx.now.mono)).min();
        self.timers.arm(DispatchTimer::Locations, first);
    }
}

fn valid_name(name: &Option<String>) -> Option<&str> {
    name.as_deref().filter(|name| !name.is_empty() && name.len() <= MAX_NAME_BYTES)
}

/// Sets the preferred host of each query to a random one of the least loaded movers.
fn set_preferred_hosts(cx: &mut Context, movers: &Movers, sought: &mut [LocateRequest]) {
    if sought.is_empty() {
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
    for sought in sought {
        let chosen = idle[cx.random(idle.len())];
        sought.focus = Some(movers.at(chosen).id.to_string());
    }
}
