//! Questions that MDTs have not answered yet.
//!
//! An answer may come so late that the same was asked again since, and what it says is as old as its own question. So questions
//! are numbered, and an answer counts for whoever asked no later than that.

use std::collections::BTreeMap;

use coordinatool_hsm_protocol::action::RequestKey;

use crate::table::Table;

/// An MDT's answer to a question about a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Answer<T> {
    pub key: RequestKey,
    /// The number of the question.
    pub number: u64,
    pub value: T,
}

/// At most one open question for each key, with what the asker needs when the answer comes.
#[derive(Debug)]
pub(super) struct Questions<K, V = ()>(BTreeMap<K, (u64, V)>);

impl<K, V> Default for Questions<K, V> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord, V> Questions<K, V> {
    /// Returns the number that the question is to carry.
    pub(super) fn ask(&mut self, table: &mut Table, key: K, value: V) -> u64 {
        let number = table.next_sequence();
        self.0.insert(key, (number, value));
        number
    }

    /// The question for which an answer with this number counts. It stays open.
    pub(super) fn answered_by(&mut self, key: &K, number: u64) -> Option<&mut V> {
        self.0.get_mut(key).filter(|(asked, _)| number >= *asked).map(|(_, value)| value)
    }

    /// Closes the question for which an answer counts.
    pub(super) fn take(&mut self, key: &K, number: u64) -> Option<V> {
        self.answered_by(key, number)?;
        self.withdraw(key)
    }

    /// Closes a question only if the answer is its very own.
    pub(super) fn take_own(&mut self, key: &K, number: u64) -> Option<V> {
        self.0.get(key).filter(|(asked, _)| number == *asked)?;
        self.withdraw(key)
    }

    /// No answer counts any more.
    pub(super) fn withdraw(&mut self, key: &K) -> Option<V> {
        self.0.remove(key).map(|(_, value)| value)
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&V) -> bool) {
        self.0.retain(|_, (_, value)| keep(value));
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.0.get(key).map(|(_, value)| value)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}
