//! Where the data of a request lies: asked of a locator, off the path of requests.
//!
//! A request waits until the answer is there, but no longer than configured; then it is placed as if there were no locator.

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
use crate::context::{Context, SLICE};
use crate::ids::{Handle, MoverId, TapeId};
use crate::lookup::{Located, Location, Sought};
use crate::table::{Place, State};

/// Requests with the locator at a time.
const MOST_ASKED: usize = 1024;
/// Longest name of a tape or host, in bytes.
const MAX_NAME: usize = 255;

/// What is known of a request.
#[derive(Debug, Clone, Copy)]
struct Where {
    /// `TapeId::PENDING` until it is located, `NONE` for no tape.
    tape: TapeId,
    place: Option<Place>,
    position: u64,
}

/// A request, its generation, and when it is to be looked at.
type Due = (Mono, Handle, u32);

/// All that is known of where requests lie.
#[derive(Debug, Default)]
pub struct Locations {
    known: FxHashMap<Handle, Where>,
    /// To be asked for.
    pub(super) waiting: VecDeque<(Handle, u32)>,
    asked: usize,
    /// Waits to be located for too long then.
    overdue: VecDeque<Due>,
    /// To be asked for again then.
    again: VecDeque<Due>,
}

impl Locations {
    /// Where the request lies on its tape; the end for one of which that is not known.
    pub(super) fn position(&self, handle: Handle) -> u64 {
        self.known.get(&handle).map_or(u64::MAX, |known| known.position)
    }

    fn is_pending(&self, handle: Handle) -> bool {
        self.known.get(&handle).is_some_and(|known| known.tape == TapeId::PENDING)
    }
}

impl Dispatch {
    /// A request is to be located.
    pub(super) fn locate_later(&mut self, cx: &Context, handle: Handle) {
        let Some(locating) = &cx.config.locating else {
            return;
        };
        let generation = cx.table.at(handle).generation;
        let until = cx.now.mono + locating.wait;
        // What is in the order of its tape keeps its position until it leaves it.
        let position = self.locations.position(handle);
        self.locations.known.insert(handle, Where { tape: TapeId::PENDING, place: None, position });
        self.locations.waiting.push_back((handle, generation));
        self.locations.overdue.push_back((until, handle, generation));
        self.arm_locations(cx);
    }

    /// Nothing is known of where the request lies any more.
    pub(super) fn forget_location(&mut self, handle: Handle) {
        self.locations.known.remove(&handle);
    }

    /// The tape and the place of a request whose class is worked out again.
    pub(super) fn location_again(
        &mut self,
        cx: &Context,
        key: &ClassKey,
        handle: Handle,
    ) -> (TapeId, Option<Place>) {
        let redirected = self.redirected_to(handle);
        if redirected.is_some() || !cx.config.locates(key.kind) {
            if let Some(known) = self.locations.known.get_mut(&handle) {
                // The position stays: the request may still lie in the order of its tape.
                known.tape = TapeId::LAPSED;
                known.place = None;
            }
            return (TapeId::NONE, redirected);
        }
        let away =
            matches!(key.place, Place::Host(host) if self.movers.connected_of(&[host]).next().is_none());
        match self.locations.known.get(&handle) {
            Some(known) if known.tape == TapeId::PENDING || (known.tape != TapeId::LAPSED && !away) => {
                (known.tape, known.place)
            }
            _ => {
                self.locate_later(cx, handle);
                (TapeId::PENDING, None)
            }
        }
    }

    /// What the locator is to be asked now.
    pub fn locate(&mut self, cx: &mut Context) -> Option<Vec<Sought>> {
        let mut sought = Vec::new();
        let mut left = SLICE;
        while self.locations.asked + sought.len() < MOST_ASKED && left > 0 {
            left -= 1;
            let Some((handle, generation)) = self.locations.waiting.pop_front() else {
                break;
            };
            let request = cx.table.at(handle);
            if request.generation != generation || !self.locations.is_pending(handle) {
                continue;
            }
            sought.push(Sought {
                key: request.key(),
                action: request.kind.action(),
                archive_id: self.classes.at(request.class).key.archive_id,
                focus: None,
                data: cx.table.data.at(request.data).bytes[..].into(),
            });
        }
        focus(cx, &self.movers, &mut sought);
        if left == 0 {
            cx.slice_later();
        }
        self.locations.asked += sought.len();
        (!sought.is_empty()).then_some(sought)
    }

    /// What the locator says. Returns where the request stands now; [`Self::review_tape_later`] follows once it is there.
    pub fn located(&mut self, cx: &Context, key: RequestKey, located: Located) -> Option<(Handle, Rank)> {
        self.locations.asked = self.locations.asked.saturating_sub(1);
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

    /// It is known where a request lies.
    fn settle_location(
        &mut self,
        cx: &Context,
        handle: Handle,
        location: &Location,
    ) -> Option<(Handle, Rank)> {
        let good = |name: &&String| !name.is_empty() && name.len() <= MAX_NAME;
        let request = cx.table.at(handle);
        if request.state == State::Running {
            // Should it come back it is asked for again.
            self.locations
                .known
                .insert(handle, Where { tape: TapeId::NONE, place: None, position: u64::MAX });
            return None;
        }
        let key = self.classes.at(request.class).key;
        let rule = cx.config.locating.as_ref().map_or(HostRule::Ignore, |locating| locating.host);
        let host = location.host.as_ref().filter(good).and_then(|host| match rule {
            HostRule::Ignore => None,
            HostRule::Strict => self.movers.pin_located(host),
            HostRule::Soft => {
                let mover = self.movers.at(self.movers.mover_named(host)?);
                (mover.is_connected() && mover.serves(key.archive_id))
                    .then(|| self.movers.pin_located(host))?
            }
        });
        let mut tape = TapeId::NONE;
        let mut place = host.map(Place::Host);
        if let Some(name) = location.tape.as_ref().filter(good) {
            // All of one tape is for the same movers.
            tape = self.tapes.intern(key.archive_id, name, place.unwrap_or(Place::Any));
            place = Some(self.tapes.at(tape).place);
        }
        let position = location.position.unwrap_or(u64::MAX);
        self.locations.known.insert(handle, Where { tape, place, position });
        Some((handle, Rank { priority: key.priority, share: key.share, tape, place }))
    }

    /// The next request whose location has been waited for long enough.
    pub(super) fn locations_due(&mut self, cx: &Context, looked_at: &mut usize) -> Option<Overdue> {
        let now = cx.now.mono;
        while *looked_at < SLICE && self.locations.again.front().is_some_and(|&(at, _, _)| at <= now) {
            *looked_at += 1;
            if let Some((_, handle, generation)) = self.locations.again.pop_front() {
                self.locations.waiting.push_back((handle, generation));
            }
        }
        let retry = cx.config.locating.as_ref().is_some_and(|locating| locating.retry);
        while *looked_at < SLICE && self.locations.overdue.front().is_some_and(|&(at, _, _)| at <= now) {
            *looked_at += 1;
            let Some((_, handle, generation)) = self.locations.overdue.pop_front() else { break };
            let same = cx.table.at(handle).generation == generation;
            if !retry && same && self.locations.is_pending(handle) {
                let key = cx.table.at(handle).key();
                tracing::warn!(%key, "the locator does not answer: placed without it");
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

/// Names the movers with the least work to the locator.
fn focus(cx: &mut Context, movers: &Movers, sought: &mut [Sought]) {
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
