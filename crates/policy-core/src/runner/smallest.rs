//! Keeps the smallest values of a stream. It discards values in bulk, which is faster than a binary heap once
//! they no longer fit in the processor's cache.

#[derive(Debug)]
pub(super) struct Smallest<T> {
    values: Vec<T>,
    /// The smallest value that has been discarded.
    cutoff: Option<T>,
}

impl<T> Default for Smallest<T> {
    fn default() -> Self {
        Self { values: Vec::new(), cutoff: None }
    }
}

impl<T: Ord + Copy> Smallest<T> {
    /// `limit` is the number of values to keep. It must be the same in every call.
    pub(super) fn offer(&mut self, value: T, limit: usize) {
        if self.cutoff.is_some_and(|cutoff| value >= cutoff) {
            return;
        }
        self.values.push(value);
        if self.values.len() > limit.saturating_add(limit / 4) {
            self.cutoff = Some(*self.values.select_nth_unstable(limit).1);
            self.values.truncate(limit);
        }
    }

    pub(super) fn into_sorted(mut self, limit: usize) -> Vec<T> {
        self.values.sort_unstable();
        self.values.truncate(limit);
        self.values
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keeps_the_smallest_values_in_bounded_memory(mut values: Vec<u8>, limit in 0..30_usize) {
            let mut smallest = Smallest::default();
            for value in &values {
                smallest.offer(*value, limit);
                prop_assert!(smallest.values.len() <= 2 * limit);
            }
            values.sort_unstable();
            values.truncate(limit);
            prop_assert_eq!(smallest.into_sorted(limit), values);
        }
    }
}
