//! The rules for dropping mirrors by watermark, and for emptying an OST.

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::layout::{Mirror, Ost};
use coordinatool_policy_core::ports::Operation;

use super::Watch;
use super::runs::usage_percent;
use crate::file_system::Inode;
use crate::policy::pools::{DROP_RULE, EVACUATED_OST, mirror_watermark};
use crate::policy::scenario::OST_BYTES;
use crate::policy::site::Site;
use crate::policy::{Check, Exemption};

/// A mirror that a run has tried to drop.
#[derive(Debug)]
pub struct DroppedMirror {
    ost: usize,
    bytes: u64,
    /// The number of the first call in the step that tried to drop the mirror.
    step: u64,
}

fn ost_of(mirror: &Mirror) -> usize {
    mirror.osts[0].0 as usize
}

impl Site {
    /// Checks an operation of the rule that drops mirrors by watermark.
    pub(super) fn check_watermark_drop(
        &mut self,
        watch: &mut Watch,
        fid: Fid,
        inode: &Inode,
        operation: &Operation,
    ) {
        let dropped = inode.mirrors.iter().find(|mirror| *operation == Operation::DropMirror(mirror.id));
        let has_slow_mirror = inode
            .mirrors
            .iter()
            .any(|mirror| Some(mirror) != dropped && mirror.is_in_pool("slow") && !mirror.stale);
        self.require(
            Check::WatermarkKeepsWantedMirror,
            dropped.is_some() && has_slow_mirror,
            format_args!(
                "{operation:?} for a watermark leaves {fid} without a fresh mirror in the slow pool"
            ),
        );

        let Some(mirror) = dropped else { return };
        let Some(used_bytes) = self.usage_known_to_run(watch) else {
            return Exemption::DropWithUnknownUsage.count();
        };
        let ost = ost_of(mirror);
        let watermark = mirror_watermark();
        self.report.watermark_drops += 1;
        self.require(
            Check::DroppedMirrorFreesFullOst,
            usage_percent(&watermark, used_bytes, ost) > watermark.low_percent,
            format_args!("a mirror of {fid} is dropped although OST {ost} has enough space"),
        );
        watch.dropped_mirrors.push(DroppedMirror {
            ost,
            bytes: inode.attributes.size,
            step: watch.step.first_call,
        });
    }

    /// Returns the OST usage that a run can know: the usage at the start of the run, minus the mirrors that
    /// earlier steps of the run have dropped.
    ///
    /// If an attempt to drop a mirror has failed, the run cannot know how much space it has freed. The result
    /// is then the usage at the start of the run.
    fn usage_known_to_run(&self, watch: &Watch) -> Option<[u64; 4]> {
        let mut used_bytes = watch.run.first_used_bytes?;
        let earlier: Vec<_> =
            watch.dropped_mirrors.iter().filter(|mirror| mirror.step != watch.step.first_call).collect();

        let report = self.stored_state(DROP_RULE).current?;
        if report.done.files == earlier.len() as u64 {
            for mirror in earlier {
                used_bytes[mirror.ost] = used_bytes[mirror.ost].saturating_sub(mirror.bytes);
            }
        } else {
            Exemption::DropAfterFailedDrop.count();
        }
        Some(used_bytes)
    }

    pub(super) fn check_evacuation(&mut self, watch: &Watch, fid: Fid, inode: &Inode, destinations: &[Ost]) {
        self.require(
            Check::EvacuatedFileIsOnOst,
            matches!(&inode.mirrors[..], [only] if only.osts == [EVACUATED_OST]),
            format_args!("{fid} is evacuated, but it is mirrored or on another OST"),
        );

        let is_usable =
            |ost: &Ost| ost.index != EVACUATED_OST && watch.step.healthy_osts[ost.index.0 as usize];
        self.require(
            Check::EvacuationHasUsableOsts,
            destinations.iter().all(is_usable) && destinations.iter().any(|ost| ost.pools == ["fast"]),
            format_args!("{fid} may move to the evacuated OST, to an unhealthy one, or out of its pool"),
        );
    }

    /// Returns whether a file has a mirror on the slow pool, and no mirror on an OST above the high
    /// watermark.
    pub(super) fn is_mirrored_off_full_osts(&self, inode: &Inode) -> bool {
        let watermark = mirror_watermark();
        let used_bytes = self.namespace.used_bytes();
        let is_full =
            |mirror| usage_percent(&watermark, used_bytes, ost_of(mirror)) >= watermark.high_percent;
        inode.mirrors.iter().any(|mirror| mirror.is_in_pool("slow")) && !inode.mirrors.iter().any(is_full)
    }

    /// A file may stay on the evacuated OST if it is mirrored, or if the other OST of the pool is full.
    pub(super) fn is_evacuated(&self, inode: &Inode) -> bool {
        let is_on_ost = matches!(&inode.mirrors[..], [only] if only.osts == [EVACUATED_OST]);
        !is_on_ost || self.namespace.used_bytes()[1] >= OST_BYTES
    }
}
