//! Collects the load statistics for `top` in steps, each of which scans at most a few thousand queues.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_hsm_protocol::action::Kind;

use super::Inspector;
use super::mover_views::{Load, MoverView, OwnerLoad, TagLoad, Top};
use crate::collections::{RATE_WINDOW, Window};
use crate::dispatch::movers::{Policy, Quarantine};
use crate::dispatch::{Owner, TagKey};
use crate::ids::{ClassId, Handle, HostId, Id, MoverId, TagId};
use crate::table::HostFilter;

/// The maximum number of classes, batches or owners scanned in one step.
pub(crate) const MAX_SCANNED_PER_STEP: u32 = 4096;
/// The maximum number of movers scanned in one step. It is lower than `MAX_SCANNED_PER_STEP`, because the
/// scan copies the state of each mover.
pub(crate) const MAX_MOVERS_PER_STEP: usize = 256;

fn rate(pace: Window, now: Now) -> f64 {
    let (failed, done) = pace.counts(RATE_WINDOW, now.mono);
    (f64::from(failed) + f64::from(done)) / RATE_WINDOW.as_secs_f64()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MoverList {
    Connected,
    Disconnected,
}

/// The next stage of a scan.
#[derive(Debug)]
enum ScanStage {
    /// Find the busiest batches, starting at this tag.
    Tags(TagId),
    /// Scan the classes for their oldest requests and the load of each owner, starting at this class.
    Classes(ClassId),
    /// Find the busiest owners.
    Owners,
    /// Scan the connected and then the disconnected movers, starting at this bound.
    Movers(MoverList, Bound<u64>),
    /// Scan the names that are drained, limited or in quarantine but belong to no connected or disconnected
    /// mover. Start after this name.
    RestrictedMovers(Option<Box<str>>),
    Done,
}

/// A scan of queues, batches and movers that [`crate::Coordinator::top_step`] advances. It is not a
/// consistent snapshot: a request that moves between steps may be counted twice or not at all.
#[derive(Debug, Default)]
pub struct TopWalk {
    /// The maximum number of batches, and of owners, in the result.
    max_lines: usize,
    stage: Option<ScanStage>,
    /// The busiest batches, as (number of requests, tag).
    busiest_tags: BTreeSet<(u64, Reverse<TagId>)>,
    tags_with_work: usize,
    tags: BTreeMap<TagId, (TagKey, TagLoad)>,
    oldest: BTreeMap<(Kind, u32), Option<Duration>>,
    oldest_by_host: BTreeMap<HostId, Option<Duration>>,
    owners: BTreeMap<Owner, Load>,
    /// The busiest owners, ordered by their number of requests.
    busiest_owners: BTreeMap<(u64, Reverse<Owner>), Load>,
    owners_with_work: usize,
    /// All movers and peers, connected ones first.
    pub movers: Vec<MoverView>,
    loads: Vec<(String, Load)>,
    /// The result, which is complete after the last step.
    pub top: Top,
}

impl TopWalk {
    /// Starts a scan that reports at most `most` batches and `most` owners.
    pub fn new(most: usize) -> Self {
        Self { max_lines: most, stage: Some(ScanStage::Tags(TagId::FIRST)), ..Self::default() }
    }

    fn pick_owners(&mut self) -> ScanStage {
        for _ in 0..MAX_SCANNED_PER_STEP {
            let Some((owner, owner_load)) = self.owners.pop_first() else {
                return ScanStage::Movers(MoverList::Connected, Bound::Unbounded);
            };
            let work = owner_load.waiting + owner_load.running;
            if work == 0 {
                continue;
            }
            self.owners_with_work += 1;
            self.busiest_owners.insert((work, Reverse(owner)), owner_load);
            if self.busiest_owners.len() > self.max_lines {
                self.busiest_owners.pop_first();
            }
        }
        ScanStage::Owners
    }
}

impl Inspector<'_> {
    fn age(&self, handle: Handle, now: Now) -> Option<Duration> {
        handle.is_some().then(|| now.mono.since(self.cx.table.at(handle).queued))
    }

    pub(crate) fn top_step(&self, walk: &mut TopWalk, now: Now) -> bool {
        let Some(stage) = walk.stage.take() else {
            return true;
        };
        let next = match stage {
            ScanStage::Tags(from) => self.walk_tags(walk, from),
            ScanStage::Classes(from) => self.walk_classes(walk, from, now),
            ScanStage::Owners => walk.pick_owners(),
            ScanStage::Movers(list, after) => self.walk_movers(walk, list, after, now),
            ScanStage::RestrictedMovers(after) => self.walk_restricted_movers(walk, after, now),
            ScanStage::Done => {
                self.finish_top(walk, now);
                return true;
            }
        };
        walk.stage = Some(next);
        false
    }

    /// Scans the next few batches, and keeps the busiest ones for `walk.top`. When all batches have been
    /// scanned, copies the load of the kept batches.
    ///
    /// A batch's load is its number of queued and running requests, and `walk.max_lines` batches are kept.
    /// Returns the stage for the next step.
    fn walk_tags(&self, walk: &mut TopWalk, from: TagId) -> ScanStage {
        let end = self.queues.tags.end();
        let stop = end.min(from.advanced(MAX_SCANNED_PER_STEP));
        for id in from.until(stop) {
            let entry = self.queues.tags.at(id);
            let work = entry.queued + entry.running;
            if work == 0 || !self.queues.tags.in_use(id) {
                continue;
            }
            walk.tags_with_work += 1;
            walk.busiest_tags.insert((work, Reverse(id)));
            if walk.busiest_tags.len() > walk.max_lines {
                walk.busiest_tags.pop_first();
            }
        }
        if stop < end {
            return ScanStage::Tags(stop);
        }

        for &(_, Reverse(id)) in &walk.busiest_tags {
            // The tag may have been removed since an earlier step picked it.
            if !self.queues.tags.in_use(id) {
                continue;
            }
            let entry = self.queues.tags.at(id);
            let load = TagLoad {
                tag: self.label(id).into(),
                archive_id: entry.key.archive_id,
                waiting: entry.queued,
                running: entry.running,
                // The scan of the classes fills this in.
                oldest: None,
                movers: entry.slots.keys().map(|&mover| self.movers.at(mover).id.to_string()).collect(),
            };
            walk.tags.insert(id, (entry.key, load));
        }
        ScanStage::Classes(ClassId::FIRST)
    }

    /// Scans the next few classes (queues) for `walk.top`. Adds each class to the statistics of its archive,
    /// mover, batch and owner.
    ///
    /// For archives, movers and batches, this function records only the age of the oldest queued request. For
    /// a mover, it considers only the requests that no other mover may take.
    ///
    /// The scan starts at `from`. Returns the stage for the next step.
    fn walk_classes(&self, walk: &mut TopWalk, from: ClassId, now: Now) -> ScanStage {
        let end = self.queues.classes.end();
        let stop = end.min(from.advanced(MAX_SCANNED_PER_STEP));
        for id in from.until(stop).filter(|&id| self.queues.classes.in_use(id)) {
            let class = self.queues.classes.at(id);
            let key = class.key;

            // The first request of a class is its oldest.
            let age = self.age(class.list.head, now);
            let oldest = walk.oldest.entry((key.kind, key.archive_id)).or_default();
            *oldest = age.max(*oldest);

            if let HostFilter::Host(host) = key.host_filter {
                let oldest = walk.oldest_by_host.entry(host).or_default();
                *oldest = age.max(*oldest);
            }

            // Compare the batch's key too, because a new batch may have reused the id of a removed batch.
            if let Some((tag_key, load)) = walk.tags.get_mut(&key.tag)
                && *tag_key == self.queues.tags.at(key.tag).key
            {
                load.oldest = age.max(load.oldest);
            }

            if key.share.is_some() {
                let owner = self.queues.owner(key.share);
                if !walk.owners.contains_key(owner) {
                    walk.owners.insert(owner.clone(), Load::default());
                }
                if let Some(owner_load) = walk.owners.get_mut(owner) {
                    owner_load.waiting += u64::from(class.requests - class.running);
                    owner_load.running += u64::from(class.running);
                    owner_load.oldest = age.max(owner_load.oldest);
                }
            }
        }

        if stop < end { ScanStage::Classes(stop) } else { ScanStage::Owners }
    }

    /// Copies the state of some connected or disconnected movers.
    ///
    /// Copies up to `MAX_MOVERS_PER_STEP` movers, starting after the position `after`. Returns the stage for
    /// the next step.
    fn walk_movers(&self, walk: &mut TopWalk, list: MoverList, after: Bound<u64>, now: Now) -> ScanStage {
        let movers = match list {
            MoverList::Connected => self.movers_view.connected,
            MoverList::Disconnected => self.movers_view.absent,
        };

        let mut last = None;
        for (&order, &mover) in movers.range((after, Bound::Unbounded)).take(MAX_MOVERS_PER_STEP) {
            last = Some(order);
            let view = self.mover_view(mover, now);

            // Clients are listed as peers, but have no load.
            if view.is_mover {
                let entry = self.movers.at(mover);
                let load = Load {
                    waiting: view.own_queue,
                    running: entry.load(),
                    oldest: walk.oldest_by_host.get(&entry.host).copied().flatten(),
                    // `entry.done` includes the failed requests, so subtract them.
                    done: entry.done.iter().sum::<u64>().saturating_sub(view.failed),
                    failed: view.failed,
                    rate: rate(entry.pace, now),
                };
                walk.loads.push((view.id.clone(), load));
            }
            walk.movers.push(view);
        }

        // The disconnected movers follow the connected ones.
        match last {
            Some(order) => ScanStage::Movers(list, Bound::Excluded(order)),
            None if list == MoverList::Connected => {
                ScanStage::Movers(MoverList::Disconnected, Bound::Unbounded)
            }
            // Next are the movers that are in neither list, but are drained, limited or in quarantine.
            None => ScanStage::RestrictedMovers(None),
        }
    }

    fn walk_restricted_movers(&self, walk: &mut TopWalk, after: Option<Box<str>>, now: Now) -> ScanStage {
        let mut last = None;
        for (name, policy) in self.movers_view.policies.after(after.as_deref()).take(MAX_MOVERS_PER_STEP) {
            last = Some(name.into());
            if policy.is_restrictive() && self.movers.mover_named(name).is_none() {
                let view = MoverView { id: name.to_owned(), is_mover: true, ..MoverView::default() };
                walk.movers.push(self.with_policy(view, Some(policy), now));
            }
        }
        if last.is_some() { ScanStage::RestrictedMovers(last) } else { ScanStage::Done }
    }

    /// Builds `walk.top` from the results of the scan and the statistics of completed requests.
    fn finish_top(&self, walk: &mut TopWalk, now: Now) {
        // A class of `Top` is a pair of action and archive id, not a class of the scheduler.
        let classes = self.views.history.flows.iter().map(|(key @ &(kind, archive_id), flow)| {
            let load = Load {
                waiting: flow.waiting,
                running: flow.running,
                oldest: walk.oldest.get(key).copied().flatten(),
                done: flow.done,
                failed: flow.failed,
                rate: self.views.history.paces.get(key).map_or(0.0, |pace| rate(*pace, now)),
            };
            (kind.action(), archive_id, load)
        });

        // Batches and owners are sorted by ascending load, and the busiest must come first.
        let busiest_tags = walk.busiest_tags.iter().rev().filter_map(|(_, Reverse(id))| walk.tags.remove(id));
        let tags: Vec<TagLoad> = busiest_tags.map(|(_, load)| load).collect();
        let owners = std::mem::take(&mut walk.busiest_owners);
        let more_owners = walk.owners_with_work - owners.len();
        let owners = owners.into_iter().rev().map(|((_, Reverse(owner)), owner_load)| {
            let tally = self.views.history.owners.get(&owner);
            let load = Load {
                done: tally.map_or(0, |tally| tally.done),
                failed: tally.map_or(0, |tally| tally.failed),
                rate: tally.map_or(0.0, |tally| rate(tally.pace, now)),
                ..owner_load
            };
            OwnerLoad { kind: owner.kind(), name: owner.name(), load }
        });

        walk.top = Top {
            classes: classes.collect(),
            movers: std::mem::take(&mut walk.loads),
            more_tags: walk.tags_with_work.saturating_sub(tags.len()),
            tags,
            owners: owners.collect(),
            more_owners,
        };
    }

    /// Copies the state of a mover or client, together with its policy and statistics. The mover's own report
    /// is included only while it is connected.
    fn mover_view(&self, mover: MoverId, now: Now) -> MoverView {
        let entry = self.movers.at(mover);
        let policy = self.movers.policy(mover);
        let slots = self.queues.capacities.at(mover).slots.iter();
        let slots = slots.map(|slot| slot.tag.is_some().then(|| self.label(slot.tag).into())).collect();

        // The allowance is how many more requests the mover may get. A drain and a quarantine also reduce it
        // to zero, but have their own fields.
        let is_barred = policy.is_some_and(|policy| policy.drained || policy.quarantine.is_some());
        let limited = entry.allowance == Some(0) && !is_barred;

        let view = MoverView {
            id: entry.id.to_string(),
            anonymous: entry.host.is_none(),
            is_mover: entry.is_mover,
            connected: entry.is_connected(),
            away: (!entry.is_connected())
                .then(|| (entry.disconnected_at, self.movers.grace_end(self.cx, mover, now))),
            waiting: entry.waiting.is_some(),
            archive_ids: entry.archive_ids.clone(),
            running: entry.running,
            // The limits that the mover itself has set, by kind.
            most: entry.recv.map_or([None; 3], |recv| [recv.max_restore, recv.max_remove, recv.max_archive]),
            done: entry.done,
            own_queue: self.dispatch.own_queue(mover),
            cancels: entry.cancels.len() as u64,
            slots,
            limited,
            lease_until: entry.lease_until.map(|at| now.wall_at(at)),
            report: if entry.is_connected() { entry.report.as_deref().cloned() } else { None },
            ..MoverView::default()
        };
        self.with_policy(view, policy, now)
    }

    /// Adds the mover's policy and statistics, which are kept by name, to its view.
    fn with_policy(&self, view: MoverView, policy: Option<&Policy>, now: Now) -> MoverView {
        let Some(policy) = policy else {
            return view;
        };
        MoverView {
            failed: policy.failed,
            errors: policy.errors.iter().map(|(&errno, &count)| (errno, count)).collect(),
            bytes: policy.moved.iter().map(|(&(kind, id), &bytes)| (kind.action(), id, bytes)).collect(),
            recent: policy.recent_results.counts(self.cx.config.quarantine.window, now.mono),
            drained: policy.drained,
            limit: policy.most,
            quarantined: match policy.quarantine {
                Some(Quarantine::Until(at)) => Some(now.wall_at(at)),
                _ => None,
            },
            on_probation: matches!(policy.quarantine, Some(Quarantine::Trial(_))),
            ..view
        }
    }
}
