//! Finds the requests that an MDT has *forgotten*: its log (`hsm.actions`) has them as started, but no copytool has
//! them. The MDT never sends such a request by itself, and cancels it after `active_request_timeout`.
//!
//! There are two causes:
//!
//! - Up to Lustre 2.15, an MDT sends nothing of a list that has one invalid request, such as the archive of a
//!   deleted file. It still logs the other requests as started (LU-16188; mdt_hsm_cdt_agent.c `mdt_hsm_agent_send`).
//! - A restarted MDT loses its active archives and removes. The coordinator recovers those that it knows, but after
//!   a power cut it may not have stored them.
//!
//! The coordinator resubmits a forgotten archive, and [`restores`] makes the MDT send a forgotten restore. A remove
//! is left to time out, because its file can have a newer copy by now.

pub mod foreign_restores;
pub mod restores;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::{Action, ActionItem, RequestKey};
use coordinatool_hsm_protocol::copytools::Copytools;
use coordinatool_hsm_protocol::reconcile::{Listed, ListedStatus, Reconcile};
use lustreapi_sys::Fid;

use self::foreign_restores::{ForeignRestore, ForeignRestores, OldestRestores};
use self::restores::{LogState, Obstacle, UNSERVED_ARCHIVE_ID};
use crate::adoption::{AdoptableRequests, AdoptionRule, adopted};

/// A request counts as forgotten only if two listings show it, at least this far apart. The lists of one listing
/// are read at different times, so a request that was sent in between looks forgotten.
pub const CONFIRMATION_DELAY: Duration = Duration::from_secs(5);
/// Maximum number of requests that are suspected at a time. A later search finds the others.
const MAX_SUSPECTS: usize = 100_000;
/// Maximum number of active requests that a search keeps. The others become suspects, which is harmless: each
/// forgotten request is verified with its MDT.
const MAX_ACTIVE_REQUESTS: usize = 1_000_000;
/// Maximum number of archive ids that a search keeps. A registration can have 1,024.
const MAX_ARCHIVE_IDS: usize = 512;

/// The search of one listing.
#[derive(Debug, Default)]
pub struct LogSearch {
    /// The keys in `hsm.active_requests`.
    active: BTreeSet<RequestKey>,
    oldest_restores: OldestRestores,
    /// The started archives and restores of `hsm.actions` that are not active, by file and cookie. The record is
    /// `None` if the file has a newer request, which then stands for what its user wants.
    suspects: BTreeMap<(Fid, u64), Option<Listed>>,
    /// The numbers of records in the two lists that count against `max_requests`.
    active_count: u64,
    waiting_count: u64,
    archive_ids: BTreeSet<u32>,
    has_waiting_own_cancel: bool,
    started_own_cancels: BTreeMap<RequestKey, u32>,
}

/// What a listing shows about its MDTs.
#[derive(Debug, Clone, Copy)]
pub struct ListedMdts {
    /// Whether the listing has `hsm.agents` of every MDT of the file system.
    pub is_complete: bool,
    /// False if a listed HSM coordinator is not enabled.
    pub are_enabled: bool,
    /// The lowest listed `max_requests`.
    pub max_requests: Option<u64>,
}

impl LogSearch {
    /// Call this before [`AdoptionRule::apply_to_steps`], which changes the records.
    pub fn read(&mut self, steps: &[Reconcile]) {
        for step in steps {
            let Reconcile::Part(records) = step else { continue };
            for record in records {
                // Only `hsm.active_requests` names the copytool.
                if record.agent.is_empty() { self.read_logged(record) } else { self.read_active(record) }
            }
        }
    }

    fn read_active(&mut self, record: &Listed) {
        let key = record.item.key();
        self.active_count += 1;
        self.oldest_restores.read(record);
        self.suspects.remove(&(key.fid, key.cookie));
        if self.active.len() < MAX_ACTIVE_REQUESTS {
            self.active.insert(key);
        }
    }

    fn read_logged(&mut self, record: &Listed) {
        let key = record.item.key();
        let is_waiting = record.status == ListedStatus::Waiting;
        self.waiting_count += u64::from(is_waiting);

        // A cancel has the cookie of the request that it cancels.
        if record.item.action == Action::Cancel {
            let is_own = record.item.archive_id == UNSERVED_ARCHIVE_ID;
            self.has_waiting_own_cancel |= is_own && is_waiting;
            if is_own
                && record.status == ListedStatus::Started
                && self.suspects.contains_key(&(key.fid, key.cookie))
            {
                *self.started_own_cancels.entry(key).or_default() += 1;
            }
            return;
        }
        if self.archive_ids.len() < MAX_ARCHIVE_IDS {
            self.archive_ids.insert(record.item.archive_id);
        }

        // The MDT assigns cookies in ascending order, and the log has them in that order. Of the file's older
        // suspects, only the latest can therefore still have its record.
        if let Some((_, older)) = self.suspects.range_mut((key.fid, 0)..(key.fid, key.cookie)).next_back() {
            *older = None;
        }

        let is_suspect = record.status == ListedStatus::Started
            && record.item.action != Action::Remove
            && !self.active.contains(&key);
        if is_suspect && self.suspects.len() < MAX_SUSPECTS {
            self.suspects.insert((key.fid, key.cookie), Some(record.clone()));
        }
    }

    /// Returns how many more requests an MDT is sure to send in its next pass. A listing does not show the MDT of a
    /// record, so the requests of all MDTs count against the lowest limit.
    fn free_slots(&self, mdts: ListedMdts) -> u64 {
        match mdts.max_requests {
            Some(max_requests) => max_requests.saturating_sub(self.active_count + self.waiting_count),
            // Waiting requests are the only sign that the unknown limit has been reached.
            None if self.waiting_count > 0 => 0,
            None => u64::MAX,
        }
    }

    fn log_state(&self, rule: &AdoptionRule, copytools: &Copytools, mdts: ListedMdts) -> LogState {
        let obstacle = if rule.scope == AdoptableRequests::None {
            Some(Obstacle::AdoptionOff)
        } else if !mdts.is_complete {
            Some(Obstacle::IncompleteListing)
        } else if !rule.own_uuid.as_deref().is_some_and(|uuid| copytools.has_only(uuid)) {
            Some(Obstacle::OtherCopytool)
        } else if !mdts.are_enabled {
            Some(Obstacle::CoordinatorDisabled)
        } else {
            None
        };

        // `hsm.active_requests` can come after the log, and a newer request after the cancels.
        let mut started_own_cancels = self.started_own_cancels.clone();
        started_own_cancels
            .retain(|key, _| matches!(self.suspects.get(&(key.fid, key.cookie)), Some(Some(_))));

        LogState {
            obstacle,
            free_slots: self.free_slots(mdts),
            // Another MDT may have such a cancel.
            has_waiting_own_cancel: if self.has_waiting_own_cancel || mdts.is_complete {
                Some(self.has_waiting_own_cancel)
            } else {
                None
            },
            started_own_cancels,
            archive_ids: self.archive_ids.clone(),
        }
    }
}

/// The suspects of the searches so far.
#[derive(Debug, Default)]
pub struct ForgottenRequests {
    suspects: BTreeMap<(Fid, u64), Suspect>,
    foreign_restores: ForeignRestores,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Suspect {
    /// Every listing since this time has shown the request as started and not active.
    Since(Mono),
    /// The request has been resubmitted, or its file has had a newer request. The record stays in the log until
    /// it times out, long after those of the newer requests.
    Replaced,
}

/// The result of one search.
#[derive(Debug)]
pub struct Findings {
    /// The archives to resubmit. Each is reported once.
    pub archives: Vec<ActionItem>,
    /// The restores to verify and resend. Each is reported until the MDT has sent it.
    pub restores: Vec<ActionItem>,
    /// Whether a search after [`CONFIRMATION_DELAY`] could report more requests.
    pub has_unconfirmed_suspects: bool,
    pub log: LogState,
    pub foreign_restore: Option<ForeignRestore>,
}

impl ForgottenRequests {
    /// Adds the search of a listing that was read to its end.
    pub fn update(
        &mut self,
        search: LogSearch,
        rule: &AdoptionRule,
        copytools: &Copytools,
        mdts: ListedMdts,
        now: Mono,
    ) -> Findings {
        let log = search.log_state(rule, copytools, mdts);
        let mut findings = Findings {
            archives: Vec::new(),
            restores: Vec::new(),
            has_unconfirmed_suspects: false,
            log,
            foreign_restore: self.foreign_restores.update(search.oldest_restores, rule, copytools, now),
        };

        // The coordinator runs an adopted archive if the MDT turns out to know it, although another copytool may
        // have it.
        let may_adopt = rule.scope != AdoptableRequests::None && !rule.has_foreign_copytool(copytools);

        // A replaced request must not become a suspect again because its MDT was missing from one listing.
        let previous = std::mem::take(&mut self.suspects);
        if !mdts.is_complete {
            let replaced = previous.iter().filter(|(_, suspect)| **suspect == Suspect::Replaced);
            self.suspects.extend(replaced.take(MAX_SUSPECTS));
        }

        for (id, record) in search.suspects {
            let (Some(record), Suspect::Since(since)) =
                (record, previous.get(&id).copied().unwrap_or(Suspect::Since(now)))
            else {
                self.suspects.insert(id, Suspect::Replaced);
                continue;
            };
            let is_restore = record.item.action == Action::Restore;
            if !(is_restore || may_adopt) || !rule.serves(record.item.archive_id) {
                continue;
            }

            self.suspects.insert(id, Suspect::Since(since));
            if now.since(since) < CONFIRMATION_DELAY {
                findings.has_unconfirmed_suspects = true;
            } else if is_restore {
                findings.restores.push(record.item);
            } else {
                findings.archives.push(adopted(record));
                self.suspects.insert(id, Suspect::Replaced);
            }
        }
        findings
    }
}
