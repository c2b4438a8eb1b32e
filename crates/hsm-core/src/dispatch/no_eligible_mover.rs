//! Work that no mover can take: nobody who is connected serves its archive, or the hosts of its mapping are away.
//!
//! Since keepalives take away the timeout that would end such requests, they would fill `max_requests` of their MDT for
//! ever, and nothing else would come. So they are shown, complained about, not more than so many of each class, and ended
//! after a time; the MDT is told an error, so users see that it failed.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::Action;

use super::DispatchTimer;
use super::queues::ClassKey;
use super::{Dispatch, Overdue, QueuesView};
use crate::context::Context;
use crate::ids::{ClassId, Handle, Id};
use crate::table::Place;

/// How often classes are looked at.
const EVERY: Duration = Duration::from_secs(30);
/// Looking is this much rarer than the shortest time that matters.
const SHARE: u32 = 8;
/// How long a class may be without a mover before anybody is told: movers restart.
const TOLD_AFTER: Duration = Duration::from_secs(60);
/// How often the same class is complained about.
const TOLD_EVERY: Duration = Duration::from_secs(3600);
/// Classes looked at in one step.
const CLASSES_PER_STEP: u32 = 256;
/// Requests ended in one step.
const ENDED_PER_STEP: u32 = 256;

/// The MDT's users see that no device was there for what was one too many.
const ENODEV: i32 = 19;
/// The MDT's users see that it took too long.
const ETIMEDOUT: i32 = 110;

/// Requests that no connected mover can take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoEligibleMover {
    /// What they ask for.
    pub action: Action,
    /// Their archive id.
    pub archive_id: u32,
    /// The hosts that could take them; empty for any that serves the archive.
    pub hosts: Vec<String>,
    /// How many are queued.
    pub requests: u64,
    /// For how long there has been no mover for them.
    pub lasted: Duration,
}

#[derive(Debug)]
struct Entry {
    key: ClassKey,
    since: Mono,
    told: Option<Mono>,
}

/// Classes without a mover.
#[derive(Debug, Default)]
pub struct Unserved {
    of: BTreeMap<ClassId, Entry>,
    armed: bool,
    /// The class to be looked at next, while a look is under way.
    at: Option<ClassId>,
    /// Requests counted so far in this look, and in the last one.
    counting: u64,
    pub(super) counted: u64,
}

/// One step of a look at all classes.
pub struct Scan {
    class: ClassId,
    until: ClassId,
    end: ClassId,
    ended: u32,
    /// Since when the present class has had no mover, once that is known.
    since: Option<Mono>,
}

impl Dispatch {
    fn queued_in(&self, class: ClassId) -> u64 {
        u64::from(self.classes.at(class).list.len)
    }

    fn hosts_of(&self, place: Place) -> Vec<String> {
        self.hosts_at(&place).iter().map(|&host| self.movers.host(host).name.to_string()).collect()
    }

    /// Whether requests are queued in this class and nobody who is connected can take them.
    fn has_no_eligible_mover(&self, id: ClassId, key: &ClassKey) -> bool {
        self.classes.in_use(id)
            && self.classes.at(id).key == *key
            && !self.classes.at(id).list.is_empty()
            && !self.has_taker(key)
    }

    /// Whether a mover that is connected may take requests of this class, now or when it has room.
    fn has_taker(&self, key: &ClassKey) -> bool {
        if key.place == Place::Any {
            return self.available.serving(key.archive_id) > 0;
        }
        self.movers
            .connected_of(self.hosts_at(&key.place))
            .any(|mover| self.serves_archive(mover, key.archive_id))
    }

    /// There is something queued: it is looked at now and then.
    pub(super) fn arm_unserved(&mut self, cx: &Context) {
        if !self.unserved.armed {
            self.unserved.armed = true;
            let every = match cx.config.stranded_timeout {
                Duration::ZERO => EVERY,
                timeout => (timeout / SHARE).clamp(Duration::from_millis(100), EVERY),
            };
            self.timers.set(DispatchTimer::NoEligibleMover, cx.now.mono + every);
        }
    }

    /// A request was forgotten: when it was the last, nothing can lack a mover.
    pub(super) fn disarm_unserved(&mut self, cx: &Context) {
        if cx.table.len() == 0 {
            self.unserved = Unserved::default();
            self.timers.clear(&DispatchTimer::NoEligibleMover);
        }
    }

    /// Begins to look at some classes.
    pub(super) fn scan_unserved(&mut self) -> Scan {
        let class = self.unserved.at.take().unwrap_or(ClassId::FIRST);
        let end = self.classes.end();
        Scan { class, until: end.min(class.advanced(CLASSES_PER_STEP)), end, ended: 0, since: None }
    }

    /// The next request that is to be ended, and with what error; `None` ends the step.
    pub(super) fn next_unserved(&mut self, cx: &mut Context, scan: &mut Scan) -> Option<Overdue> {
        while scan.class < scan.until {
            scan.since = scan.since.or_else(|| self.look_at_class(cx, scan.class));
            if let Some((handle, errno)) =
                scan.since.and_then(|since| self.to_be_ended(cx, scan.class, since))
            {
                if scan.ended >= ENDED_PER_STEP {
                    break;
                }
                scan.ended += 1;
                tracing::warn!(key = %cx.table.at(handle).key(), errno, "no mover can take this request: ended");
                cx.counts.stranded_ended += 1;
                return Some(Overdue::Unserved(handle, errno));
            }
            if scan.since.take().is_some() {
                self.unserved.counting += self.queued_in(scan.class);
            }
            scan.class = scan.class.advanced(1);
        }
        if scan.class < scan.end {
            self.unserved.at = Some(scan.class);
            self.timers.set(DispatchTimer::NoEligibleMover, Mono(cx.now.mono.0 + 1));
            return None;
        }
        self.unserved.counted = std::mem::take(&mut self.unserved.counting);
        self.unserved.armed = false;
        if cx.table.len() > 0 {
            self.arm_unserved(cx);
        }
        None
    }

    /// Since when no mover can take what is queued in a class, if that is so.
    fn look_at_class(&mut self, cx: &Context, id: ClassId) -> Option<Mono> {
        let key = self.classes.at(id).key;
        if !self.has_no_eligible_mover(id, &key) {
            self.unserved.of.remove(&id);
            return None;
        }
        let now = cx.now.mono;
        let entry = self.unserved.of.entry(id).or_insert(Entry { key, since: now, told: None });
        if entry.key != key {
            *entry = Entry { key, since: now, told: None };
        }
        let since = entry.since;
        let told = entry.told.is_some_and(|at| now.since(at) < TOLD_EVERY);
        if now.since(since) >= TOLD_AFTER && !told {
            entry.told = Some(now);
            tracing::warn!(
                action = %key.kind.action(),
                archive_id = key.archive_id,
                hosts = self.hosts_of(key.place).join(" "),
                requests = self.queued_in(id),
                seconds = now.since(since).as_secs(),
                "requests wait and no mover that is connected can take them"
            );
        }
        Some(since)
    }

    /// The request of a class without a mover that is to be ended next, and with what: one that waited too long, or the last to
    /// come of too many.
    fn to_be_ended(&self, cx: &Context, id: ClassId, since: Mono) -> Option<(Handle, i32)> {
        // Nobody could be told, and the requests may be nowhere else.
        cx.keepalive_interval()?;
        if !self.classes.in_use(id) {
            return None;
        }
        let list = self.classes.at(id).list;
        let timeout = cx.config.stranded_timeout;
        let most = cx.config.stranded_max;
        if list.is_empty() {
            return None;
        }
        let queued = cx.table.at(list.head).queued;
        if !timeout.is_zero() && cx.now.mono.since(since.max(queued)) >= timeout {
            return Some((list.head, ETIMEDOUT));
        }
        let waited = cx.now.mono.since(since) >= TOLD_AFTER;
        (most > 0 && list.len > most && waited).then_some((list.tail, ENODEV))
    }
}

impl QueuesView<'_> {
    pub fn unserved(&self, cx: &Context) -> Vec<NoEligibleMover> {
        let dispatch = self.dispatch;
        let known = dispatch.unserved.of.iter();
        known
            .filter(|(id, entry)| dispatch.has_no_eligible_mover(**id, &entry.key))
            .map(|(&id, entry)| NoEligibleMover {
                action: entry.key.kind.action(),
                archive_id: entry.key.archive_id,
                hosts: dispatch.hosts_of(entry.key.place),
                requests: dispatch.queued_in(id),
                lasted: cx.now.mono.since(entry.since),
            })
            .collect()
    }
}
