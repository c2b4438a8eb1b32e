//! Counts how often each check of a checker is made, so that a check that has switched itself off is noticed.
//!
//! Each simulator lists its checks with the macro `checks!`. The checker calls `Check::Name.reached()` where the
//! precondition of the check holds and the comparison is really made, that is, after every early return and
//! exemption.
//!
//! The counters belong to the thread, because a seed runs in one thread from start to end. They therefore need
//! no mutable access to the world, and cannot influence a run.

use std::fmt;

/// How many seeds it takes to reach a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Frequency {
    /// The short run among the unit tests must reach the check.
    Common,
    /// A long run must reach the check, but a short run need not.
    Rare,
}

/// How often one check was made.
#[derive(Debug, Clone, Copy)]
pub struct CheckCount {
    pub name: &'static str,
    pub frequency: Frequency,
    pub count: u64,
}

/// How often each check of one simulator was made, in one seed or in many.
#[derive(Debug, Clone, Default)]
pub struct Coverage {
    pub checks: Vec<CheckCount>,
}

impl Coverage {
    /// Adds the counts of another run of the same simulator.
    pub fn add(&mut self, other: &Coverage) {
        if self.checks.is_empty() {
            self.checks.clone_from(&other.checks);
            return;
        }

        for (sum, check) in self.checks.iter_mut().zip(&other.checks) {
            sum.count += check.count;
        }
    }

    /// Returns the names of all checks that were never made.
    pub fn unreached(&self) -> Vec<&'static str> {
        self.never_made().map(|check| check.name).collect()
    }

    /// Returns the names of the common checks that were never made.
    pub fn unreached_common(&self) -> Vec<&'static str> {
        let common = self.never_made().filter(|check| check.frequency == Frequency::Common);
        common.map(|check| check.name).collect()
    }

    fn never_made(&self) -> impl Iterator<Item = &CheckCount> {
        self.checks.iter().filter(|check| check.count == 0)
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for CheckCount { name, count, .. } in &self.checks {
            writeln!(f, "check {name:<48}{count:>14}")?;
        }
        Ok(())
    }
}

/// Defines the enum `Check` of one simulator. Each entry is `Name: Common,` or `Name: Rare,`; see [`Frequency`].
#[macro_export]
macro_rules! checks {
    ($($(#[$doc:meta])* $check:ident: $frequency:ident,)+) => {
        /// A rule that the checker of this simulator verifies.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Check {
            $($(#[$doc])* $check,)+
        }

        thread_local! {
            static COUNTS: [std::cell::Cell<u64>; Check::ALL.len()] =
                const { [const { std::cell::Cell::new(0) }; Check::ALL.len()] };
        }

        impl Check {
            const ALL: &[Check] = &[$(Check::$check),+];

            /// Records that the precondition of this check holds and that the comparison is made.
            pub(crate) fn reached(self) {
                COUNTS.with(|counts| counts[self as usize].set(counts[self as usize].get() + 1));
            }

            /// Returns the counts of this thread, and resets them.
            pub(crate) fn take_coverage() -> $crate::coverage::Coverage {
                let checks = vec![$($crate::coverage::CheckCount {
                    name: stringify!($check),
                    frequency: $crate::coverage::Frequency::$frequency,
                    count: COUNTS.with(|counts| counts[Check::$check as usize].take()),
                }),+];
                $crate::coverage::Coverage { checks }
            }
        }
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    checks! {
        Made: Common,
        SwitchedOff: Common,
        Unlikely: Rare,
    }

    #[test]
    fn a_check_is_unreached_only_if_no_seed_has_made_it() {
        let mut total = Coverage::default();
        Check::Made.reached();
        total.add(&Check::take_coverage());

        let second_seed = Check::take_coverage();
        assert_eq!(second_seed.unreached(), ["Made", "SwitchedOff", "Unlikely"]);

        total.add(&second_seed);
        assert_eq!(total.unreached(), ["SwitchedOff", "Unlikely"]);
        assert_eq!(total.unreached_common(), ["SwitchedOff"]);
    }
}
