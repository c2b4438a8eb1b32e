//! What others may read of the queues.

use std::collections::BTreeSet;

use super::Dispatch;
use super::batches::{Tag, TagKey};
use super::capacity::Capacity;
use super::fair_share::Owner;
use super::host_mapping::{HostQueue, HostSet};
use super::queues::{Class, ClassKey, RunQueue};
use super::tapes::Tape;
use crate::hsm::collections::Interned;
use crate::hsm::context::Context;
use crate::hsm::counters::Counters;
use crate::hsm::movers::Movers;
use crate::hsm::table::{Handle, Place};

impl Dispatch {
    pub fn classes(&self) -> &Interned<ClassKey, Class> {
        &self.classes
    }

    pub fn tags(&self) -> &Interned<TagKey, Tag> {
        &self.tags
    }

    pub fn tape(&self, tape: u32) -> &Tape {
        self.tapes.at(tape)
    }

    pub fn owner(&self, share: u32) -> &Owner {
        &self.shares.at(share).owner
    }

    pub fn capacity(&self, mover: u32) -> &Capacity {
        self.capacities.at(mover)
    }

    pub fn host_queue(&self, host: u32) -> &HostQueue {
        self.hosts.at(host)
    }

    pub fn sets(&self) -> &[HostSet] {
        &self.sets
    }

    /// What the requests of this one's class have in common.
    pub fn key_of(&self, cx: &Context, handle: Handle) -> &ClassKey {
        &self.classes.at(cx.table.at(handle).class).key
    }

    /// Classes with requests that need no batch slot: (place, kind, class).
    pub fn shown(&self) -> &BTreeSet<(Place, u8, u32)> {
        &self.shown
    }

    /// What waits at a place, for any archive.
    pub fn run_queue_at(&self, place: Place) -> &RunQueue {
        match place {
            Place::Any => &self.global.all,
            Place::Host(host) => &self.hosts.at(host).queues.all,
            Place::Set(set) => &self.sets[set as usize].queues.all,
        }
    }

    /// How many requests wait for this mover alone.
    pub fn own_queue(&self, movers: &Movers, mover: u32) -> u64 {
        self.hosts.at(movers.at(mover).host).queued
    }

    /// Fills in the gauges of this part.
    pub fn count(&self, counts: &mut Counters) {
        counts.classes = self.classes.len() as u64;
        counts.shares = self.shares.len() as u64;
        counts.tapes = self.tapes.len() as u64;
        counts.stranded = self.unserved.counted;
    }
}
