//! Tracks queries that the MDTs have not answered yet.
//!
//! A reply can arrive after the same query has been sent again, and it reflects the state at the time of its
//! own query. Queries are therefore numbered. A reply satisfies an open query only if its number is at least
//! that query's number.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_hsm_protocol::action::RequestKey;

use crate::table::Table;

/// The query number to use for a reply that carries no number. It satisfies any open query.
pub(super) const ANY_QUERY: u64 = u64::MAX;

/// An MDT's reply to a query about a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct MdtReply<T> {
    pub key: RequestKey,
    /// The sequence number of the query.
    pub number: u64,
    pub value: T,
}

/// Returns the delay before a call is repeated: one second, doubled for each of the earlier `tries`.
pub(super) fn backoff(tries: u32, longest: Duration) -> Duration {
    Duration::from_secs(1 << tries.min(16)).min(longest)
}

/// Holds at most one open query per key, with a value that the caller needs when the reply arrives.
#[derive(Debug)]
pub(super) struct OpenQueries<K, V = ()>(BTreeMap<K, (u64, V)>);

impl<K, V> Default for OpenQueries<K, V> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord, V> OpenQueries<K, V> {
    /// Opens a query and returns the number to send with it.
    pub(super) fn open(&mut self, table: &mut Table, key: K, value: V) -> u64 {
        let number = table.next_sequence();
        self.0.insert(key, (number, value));
        number
    }

    /// Returns the value that is stored with the open query for `key`, unless the reply's `number` belongs to
    /// an older query. The query stays open.
    pub(super) fn answered_by(&mut self, key: &K, number: u64) -> Option<&mut V> {
        self.0.get_mut(key).filter(|(asked, _)| number >= *asked).map(|(_, value)| value)
    }

    /// Closes the query that a reply with this number satisfies, and returns its value.
    pub(super) fn take(&mut self, key: &K, number: u64) -> Option<V> {
        self.answered_by(key, number)?;
        self.withdraw(key)
    }

    /// Closes a query only if the reply has exactly its number.
    pub(super) fn take_own(&mut self, key: &K, number: u64) -> Option<V> {
        let (asked, _) = self.0.get(key)?;
        if number == *asked { self.withdraw(key) } else { None }
    }

    /// Closes a query without a reply, so that a later reply is ignored.
    pub(super) fn withdraw(&mut self, key: &K) -> Option<V> {
        self.0.remove(key).map(|(_, value)| value)
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&V) -> bool) {
        self.0.retain(|_, (_, value)| keep(value));
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.0.get(key).map(|(_, value)| value)
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.0.get_mut(key).map(|(_, value)| value)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}
