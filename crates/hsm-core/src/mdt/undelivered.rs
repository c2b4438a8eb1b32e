//! Counts the requests that were waiting at the MDTs in the last reconciliation and have not arrived since.

use std::collections::BTreeMap;

use coordinatool_hsm_protocol::action::{Action, RequestKey};

/// The sequence of a FID, which determines its MDT, and an action.
type Group = (u64, Action);

/// Counts of waiting requests. The requests themselves are not kept: an MDT's log can hold millions.
#[derive(Debug, Default)]
pub(super) struct Undelivered {
    counts: BTreeMap<Group, u64>,
    /// The highest cookie that was counted. An MDT counts cookies up, so a request with a higher one was not
    /// in the listing.
    last_cookies: BTreeMap<Group, u64>,
}

impl Undelivered {
    pub(super) fn counts(&self) -> &BTreeMap<Group, u64> {
        &self.counts
    }

    /// Counts a request that is listed as waiting.
    pub(super) fn add(&mut self, key: RequestKey, action: Action) {
        let group = (key.fid.seq, action);
        *self.counts.entry(group).or_insert(0) += 1;
        let last = self.last_cookies.entry(group).or_insert(0);
        *last = key.cookie.max(*last);
    }

    /// Subtracts a request that has arrived from the counts of undelivered requests, if they include it.
    pub(super) fn delivered(&mut self, key: RequestKey, action: Action) {
        let group = (key.fid.seq, action);
        if self.last_cookies.get(&group).is_none_or(|&last| key.cookie > last) {
            return;
        }
        match self.counts.get_mut(&group) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                self.counts.remove(&group);
                self.last_cookies.remove(&group);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use lustreapi_sys::Fid;

    use super::*;

    #[test]
    fn only_the_arrival_of_a_counted_request_lowers_the_count() {
        let key = |cookie| RequestKey { cookie, fid: Fid::new(0x400, 1, 0) };
        let mut waiting = Undelivered::default();
        for cookie in [7, 8] {
            waiting.add(key(cookie), Action::Archive);
        }
        for (cookie, action, left) in [
            (9, Action::Archive, 2),
            (6, Action::Restore, 2),
            (8, Action::Archive, 1),
            (7, Action::Archive, 0),
        ] {
            waiting.delivered(key(cookie), action);
            assert_eq!(waiting.counts().values().sum::<u64>(), left);
        }
        assert!(waiting.counts().is_empty());
    }
}
