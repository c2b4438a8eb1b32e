//! Drops the failed ARCHIVEs and RESTOREs of files that have since been deleted.
//!
//! No later request can succeed for such a file, so its failure would keep the alert until an operator
//! forgets it. A failed REMOVE stays, because the copy outlives the file.

use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use coordinatool_hsm_protocol::action::{Kind, RequestKey, Target};
use coordinatool_hsm_protocol::errno::ENOENT;
use coordinatool_hsm_protocol::lustre_call::{FileState, LustreCall};

use super::failed_request::{Failure, RetryStage};
use super::queries::{MdtReply, OpenQueries};
use super::{Mdt, MdtTimer};
use crate::context::Context;
use crate::effect::Effects;
use crate::errno::ESTALE;

const CHECK_INTERVAL: Duration = Duration::from_secs(120);
/// The most queries in one round. A full list of the default size then takes 80 minutes.
const FILES_PER_CHECK: usize = 256;

/// The queries whether the files of failed requests still exist.
#[derive(Debug, Default)]
pub(super) struct DeletionChecks {
    /// The next round continues after this entry. `None` starts at the first one.
    last_checked: Option<Target>,
    pub(super) queries: OpenQueries<RequestKey, Target>,
}

impl Failure {
    fn is_obsolete_if_deleted(&self, (_, kind, _): &Target) -> bool {
        // These entries report damage, which the deletion does not undo. The coordinator itself records ESTALE,
        // without a mover, for a request whose data may have gone to another file.
        let reports_damage = self.path_of_lost_copy.is_some()
            || self.path_of_unfound_copy.is_some()
            || self.attempts.iter().any(|attempt| attempt.errno == ESTALE && attempt.mover.is_empty());
        self.stage == RetryStage::GivenUp && *kind != Kind::Remove && !reports_damage
    }
}

impl Mdt {
    pub(super) fn schedule_deletion_check(&mut self, cx: &Context) {
        if self.failed.given_up > 0 && cx.config.ask_lustre && !self.timers.is_set(&MdtTimer::DeletedFiles) {
            self.timers.arm(MdtTimer::DeletedFiles, Some(cx.now.mono + CHECK_INTERVAL));
        }
    }

    /// Queries the state of the next files in the list of failed requests.
    pub(super) fn check_for_deleted_files(&mut self, cx: &mut Context, effects: &mut Effects) {
        self.timers.clear(&MdtTimer::DeletedFiles);
        self.schedule_deletion_check(cx);

        let checks = &mut self.failed.deletion_checks;
        let remaining = self.failed.all.range((checks.last_checked.map_or(Unbounded, Excluded), Unbounded));
        let next: Vec<_> = remaining
            .filter(|(target, failure)| failure.is_obsolete_if_deleted(target))
            .take(FILES_PER_CHECK)
            .collect();
        checks.last_checked = next.get(FILES_PER_CHECK - 1).map(|(target, _)| **target);

        for (target, failure) in next {
            // An MDT that is down answers late, and its queries must not pile up.
            let key = failure.item.key();
            if checks.queries.get(&key).is_none() {
                let number = checks.queries.open(&mut cx.table, key, *target);
                effects.call_mdt(LustreCall::State { key, number });
            }
        }
    }

    /// Ignores the reply to any other query of a file's state.
    pub(super) fn deletion_check_answered(
        &mut self,
        reply: MdtReply<Result<FileState, i32>>,
        effects: &mut Effects,
    ) {
        let Some(target) = self.failed.deletion_checks.queries.take(&reply.key, reply.number) else { return };
        let is_obsolete =
            self.failed.all.get(&target).is_some_and(|failure| failure.is_obsolete_if_deleted(&target));
        if is_obsolete && reply.value == Err(ENOENT) {
            tracing::info!(key = %reply.key, "forgetting a failed request: its file no longer exists");
            self.clear_failure(target, effects);
        }
    }
}
