//! What was found out lately, about files or addresses.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

/// Answers, each remembered for the same time, the oldest forgotten when there are too many.
#[derive(Debug)]
pub struct Recent<K, T> {
    most: usize,
    lifetime: Duration,
    answers: BTreeMap<K, (Instant, T)>,
    order: VecDeque<(Instant, K)>,
}

impl<K: Copy + Ord, T: Clone> Recent<K, T> {
    /// Remembers at most this many; with a lifetime of zero nothing.
    pub fn new(most: usize, lifetime: Duration) -> Self {
        Self { most, lifetime, answers: BTreeMap::new(), order: VecDeque::new() }
    }

    /// What is known of something.
    pub fn get(&self, key: K, now: Instant) -> Option<T> {
        let (at, answer) = self.answers.get(&key)?;
        (now.duration_since(*at) < self.lifetime).then(|| answer.clone())
    }

    /// Remembers an answer.
    pub fn add(&mut self, key: K, answer: T, now: Instant) {
        if self.lifetime.is_zero() {
            return;
        }
        self.answers.insert(key, (now, answer));
        self.order.push_back((now, key));
        while self.order.len() > self.most
            || self.order.front().is_some_and(|(at, _)| now.duration_since(*at) >= self.lifetime)
        {
            let Some((at, key)) = self.order.pop_front() else { break };
            // Unless it was found out anew since.
            if self.answers.get(&key).is_some_and(|(of, _)| *of == at) {
                self.answers.remove(&key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_age_and_the_oldest_go_first() {
        let fid = |oid| lustreapi_sys::Fid::new(1, oid, 0);
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut recent = Recent::new(2, Duration::from_secs(10));
        recent.add(fid(1), "a", at(0));
        recent.add(fid(2), "b", at(1));
        recent.add(fid(1), "c", at(2));
        // What was noted first of file 1 has gone, not what is known now.
        assert_eq!([recent.get(fid(1), at(3)), recent.get(fid(2), at(3))], [Some("c"), Some("b")]);
        recent.add(fid(3), "d", at(4));
        assert_eq!([recent.get(fid(1), at(4)), recent.get(fid(2), at(4))], [Some("c"), None]);
        assert_eq!(recent.get(fid(1), at(12)), None, "too old");
        let mut none = Recent::new(2, Duration::ZERO);
        none.add(fid(1), "a", at(0));
        assert_eq!(none.get(fid(1), at(0)), None);
    }
}
