//! Finds the lists whose owners have not been notified. The service delivers the notifications.

use serde::{Deserialize, Serialize};

use super::PurgeBookkeeping;
use crate::documents;
use crate::file::Amount;
use crate::ports::{Index, Result, Transaction};
use crate::time::Timestamp;

/// The last list of one owner that had new files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Announcement {
    /// Counts the announcements of the rule, from 1.
    pub number: u64,
    pub owner: u32,
    pub new: Amount,
    /// The date of the new files.
    pub due: Timestamp,
    /// Includes the new files.
    pub listed: Amount,
}

impl Announcement {
    pub(crate) fn key(rule: &str, owner: u32) -> String {
        format!("purge/{rule}/announced/{owner}")
    }

    /// Stores that the owner has been notified.
    pub fn mark_as_sent(&self, rule: &str, index: &dyn Index) -> Result<()> {
        documents::commit(index, &sent_key(rule, self.owner), &self.number, Transaction::default())
    }

    /// Stores that a delivery has failed. It is then repeated until it succeeds, even after the date.
    pub fn mark_as_failed(&self, rule: &str, index: &dyn Index) -> Result<()> {
        documents::commit(index, &failed_key(rule, self.owner), &self.number, Transaction::default())
    }
}

fn failed_key(rule: &str, owner: u32) -> String {
    format!("purge/{rule}/failed/{owner}")
}

fn sent_key(rule: &str, owner: u32) -> String {
    format!("purge/{rule}/notified/{owner}")
}

/// Looks for the announcements of one rule.
#[derive(Debug, Default)]
pub struct Unsent {
    /// The value of [`PurgeBookkeeping::announcements`] at the last search.
    searched_up_to: u64,
}

impl Unsent {
    /// Returns the announcements that have not been sent, unless the rule has made none since the last call.
    /// Those whose date has passed before any attempt are left out: the rule had no `notify` then.
    pub fn find(&mut self, rule: &str, index: &dyn Index, now: Timestamp) -> Result<Vec<Announcement>> {
        let bookkeeping: PurgeBookkeeping = documents::load(index, &PurgeBookkeeping::key(rule))?;
        let mut unsent = Vec::new();
        if bookkeeping.announcements == self.searched_up_to {
            return Ok(unsent);
        }

        for owner in bookkeeping.announced_owners {
            let announcement: Announcement = documents::load(index, &Announcement::key(rule, owner))?;
            let sent: u64 = documents::load(index, &sent_key(rule, owner))?;
            let failed: u64 = documents::load(index, &failed_key(rule, owner))?;
            if sent != announcement.number && (announcement.due > now || failed > sent) {
                unsent.push(announcement);
            }
        }
        self.searched_up_to = bookkeeping.announcements;
        Ok(unsent)
    }
}
