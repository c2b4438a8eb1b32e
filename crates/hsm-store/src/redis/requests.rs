//! Collects recovered requests and sorts them by arrival.

use coordinatool_hsm_protocol::action::ActionItem;

/// Requests are sorted in runs of this length while redis prepares the next scan result.
const SORTED_RUN_LENGTH: usize = 1 << 16;
/// Maximum capacity to reserve in advance. The vectors still grow beyond it if needed.
const MAX_RESERVED_REQUESTS: usize = 1 << 24;

/// The sort key and index of a request. The key includes the cookie, because the C coordinatool gives all
/// requests of one action list the same timestamp. The cookies increase within such a list.
#[derive(Debug, Clone, Copy)]
struct Key {
    timestamp: i64,
    cookie: u64,
    at: u32,
}

/// The recovered requests, in scan order.
#[derive(Debug, Default)]
pub(super) struct Requests {
    items: Vec<ActionItem>,
    /// Sorting small keys is much faster than sorting the requests.
    keys: Vec<Key>,
}

fn by_age<'a>(items: &'a [ActionItem]) -> impl Fn(&Key, &Key) -> std::cmp::Ordering + 'a {
    let files = |key: &Key| (items[key.at as usize].fid, items[key.at as usize].dfid);
    move |a, b| (a.timestamp, a.cookie).cmp(&(b.timestamp, b.cookie)).then_with(|| files(a).cmp(&files(b)))
}

impl Requests {
    /// Reserves capacity for `count` more requests.
    pub(super) fn reserve(&mut self, count: usize) {
        self.items.reserve(count.min(MAX_RESERVED_REQUESTS));
        self.keys.reserve(count.min(MAX_RESERVED_REQUESTS));
    }

    /// Adds a request.
    pub(super) fn push(&mut self, item: ActionItem) {
        let at = u32::try_from(self.items.len()).unwrap_or(u32::MAX);
        self.keys.push(Key { timestamp: item.timestamp, cookie: item.cookie, at });
        self.items.push(item);
        if self.keys.len().is_multiple_of(SORTED_RUN_LENGTH) {
            let first = self.keys.len() - SORTED_RUN_LENGTH;
            self.keys[first..].sort_unstable_by(by_age(&self.items));
        }
    }

    /// Returns all requests in the order in which the coordinator first received them.
    pub(super) fn in_order(mut self) -> impl Iterator<Item = ActionItem> {
        // The stable sort takes advantage of the runs that are already sorted.
        self.keys.sort_by(by_age(&self.items));
        let mut items: Vec<_> = self.items.into_iter().map(Some).collect();
        self.keys.into_iter().filter_map(move |key| items.get_mut(key.at as usize)?.take())
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_hsm_protocol::action::Action;
    use lustreapi_sys::Fid;

    use super::*;

    #[test]
    fn requests_come_in_order_however_they_were_found() {
        let item = |timestamp: i64, cookie: u64, oid: u32| ActionItem {
            timestamp,
            ..ActionItem::new(Action::Archive, Fid::new(1, oid, 0), cookie, 1)
        };
        // Add more than one sorted run of requests, in scrambled order.
        let count = SORTED_RUN_LENGTH as u64 * 2 + 100;
        let mut requests = Requests::default();
        requests.reserve(10);
        for number in 0..count {
            let scrambled = number * 7919 % count;
            requests.push(item((scrambled / 1000) as i64, scrambled, 5));
        }
        // Two MDTs use the same cookie at the same time, and one request is returned twice.
        for oid in [9, 3, 9] {
            requests.push(item(0, 0, oid));
        }
        let found: Vec<_> =
            requests.in_order().map(|item| (item.timestamp, item.cookie, item.fid.oid)).collect();
        assert_eq!(found[..5], [(0, 0, 3), (0, 0, 5), (0, 0, 9), (0, 0, 9), (0, 1, 5)]);
        assert_eq!(found.len() as u64, count + 3);
        assert!(found.is_sorted());
    }
}
