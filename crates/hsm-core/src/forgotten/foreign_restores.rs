//! Finds restores that stay with a copytool which has registered directly with an MDT, and so is not a mover.
//!
//! The daemon never sees such a request. If that copytool hangs or is killed, it stays registered, and the readers wait
//! until `active_request_timeout`.

use std::collections::BTreeMap;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::{Action, RequestKey};
use coordinatool_hsm_protocol::copytools::{Copytools, MAX_UUID_BYTES};
use coordinatool_hsm_protocol::reconcile::Listed;
use lustreapi_sys::Fid;

use super::{CONFIRMATION_DELAY, MAX_ARCHIVE_IDS};
use crate::adoption::{AdoptionRule, MAX_OTHER_COPYTOOLS};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignRestore {
    /// The client UUID of the copytool.
    pub uuid: Box<str>,
    pub fid: Fid,
}

/// The oldest active restore in one listing, by client UUID and archive id.
#[derive(Debug, Default)]
pub(super) struct OldestRestores(BTreeMap<Box<str>, BTreeMap<u32, RequestKey>>);

impl OldestRestores {
    pub(super) fn read(&mut self, active: &Listed) {
        let Listed { item, agent, .. } = active;
        if item.action != Action::Restore {
            return;
        }
        if !self.0.contains_key(agent) && self.0.len() < MAX_OTHER_COPYTOOLS && agent.len() <= MAX_UUID_BYTES
        {
            self.0.insert(agent.clone(), BTreeMap::new());
        }

        let Some(by_archive) = self.0.get_mut(agent) else { return };
        if by_archive.len() < MAX_ARCHIVE_IDS {
            let oldest = by_archive.entry(item.archive_id).or_insert(item.key());
            if item.cookie < oldest.cookie {
                *oldest = item.key();
            }
        }
    }
}

/// Since when every listing has shown each restore.
#[derive(Debug, Default)]
pub(super) struct ForeignRestores(BTreeMap<RequestKey, Mono>);

impl ForeignRestores {
    /// Adds a listing. Returns a restore of one of the daemon's archives that an earlier listing has shown too.
    pub(super) fn update(
        &mut self,
        listed: OldestRestores,
        rule: &AdoptionRule,
        copytools: &Copytools,
        now: Mono,
    ) -> Option<ForeignRestore> {
        let previous = std::mem::take(&mut self.0);

        // A daemon that does not know its own UUID would report its own restores.
        rule.own_uuid.as_ref()?;

        let mut lasting = None;
        for (uuid, by_archive) in listed.0 {
            // The daemon adopts the requests of a copytool that is no longer registered, such as the active daemon before a
            // takeover. The MDT keeps listing them under that copytool's UUID.
            if !rule.is_foreign(&uuid) || copytools.is_absent(&uuid) {
                continue;
            }
            for (_, key) in by_archive.into_iter().filter(|(archive_id, _)| rule.serves(*archive_id)) {
                let since = previous.get(&key).copied().unwrap_or(now);
                self.0.insert(key, since);
                if lasting.is_none() && now.since(since) >= CONFIRMATION_DELAY {
                    lasting = Some(ForeignRestore { uuid: uuid.clone(), fid: key.fid });
                }
            }
        }
        lasting
    }
}
