//! Read-only access to the scheduler's state for the coordinator's other components.

use std::collections::BTreeSet;

use super::Dispatch;
use super::batches::{Tag, TagKey};
use super::capacity::Capacity;
use super::fair_share::Owner;
use super::host_mapping::{HostQueue, HostSet};
use super::queues::{Class, ClassKey, RunQueue};
use super::tapes::Tape;
use crate::collections::{Interned, SideTable};
use crate::context::Context;
use crate::counters::Counters;
use crate::ids::{ClassId, Handle, HostId, Id, MoverId, ShareId, TagId, TapeId};
use crate::table::HostFilter;

/// A read-only view of the queues.
pub(crate) struct QueuesView<'a> {
    pub classes: &'a Interned<ClassId, ClassKey, Class>,
    pub tags: &'a Interned<TagId, TagKey, Tag>,
    pub capacities: &'a SideTable<MoverId, Capacity>,
    pub hosts: &'a SideTable<HostId, HostQueue>,
    pub sets: &'a [HostSet],
    /// Non-empty classes that need no batch slot, as (host filter, kind, class).
    pub shown: &'a BTreeSet<(HostFilter, u8, ClassId)>,
    pub(super) dispatch: &'a Dispatch,
}

impl Dispatch {
    pub(crate) fn view(&self) -> QueuesView<'_> {
        let Self { classes, tags, capacities, hosts, sets, shown, .. } = self;
        QueuesView { classes, tags, capacities, hosts, sets, shown, dispatch: self }
    }

    /// Returns the key of the request's class.
    pub(crate) fn key_of(&self, cx: &Context, handle: Handle) -> &ClassKey {
        &self.classes.at(cx.table.at(handle).class).key
    }

    /// Returns how many requests are queued for this mover alone.
    pub(crate) fn own_queue(&self, mover: MoverId) -> u64 {
        self.hosts.at(self.movers.at(mover).host).queued
    }
}

impl<'a> QueuesView<'a> {
    pub(crate) fn tape(&self, tape: TapeId) -> &Tape {
        self.dispatch.tapes.at(tape)
    }

    pub(crate) fn owner(&self, share: ShareId) -> &'a Owner {
        &self.dispatch.shares.at(share).owner
    }

    /// Returns the run queue of a host filter across all archive ids.
    pub(crate) fn run_queue_at(&self, host_filter: HostFilter) -> &RunQueue {
        match host_filter {
            HostFilter::Any => &self.dispatch.global.all,
            HostFilter::Host(host) => &self.hosts.at(host).queues.all,
            HostFilter::Set(set) => &self.sets[set.index()].queues.all,
        }
    }

    /// Fills in the scheduler's gauges.
    pub(crate) fn count(&self, counts: &mut Counters) {
        counts.classes = self.classes.len() as u64;
        counts.shares = self.dispatch.shares.len() as u64;
        counts.tapes = self.dispatch.tapes.len() as u64;
        counts.stranded = self.dispatch.no_mover.found_in_last_scan;
    }
}
