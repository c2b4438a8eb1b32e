//! Counts how often each check is made and each exemption is used. This shows a check that has switched itself
//! off, and an exemption that hides failures.
//!
//! Each simulator lists its checks with the macro `checks!`. The checker calls `Check::Name.reached()` where the
//! precondition of the check holds and the comparison is really made, that is, after every early return and
//! exemption.
//!
//! An *exemption* is a place where a checker accepts an outcome that its check forbids, or does not make a check
//! although there is something to check. Each simulator lists them with the macro `exemptions!`.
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

/// What the count of an exemption means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExemptionKind {
    /// The checker has seen an outcome that would otherwise be a violation.
    Excused,
    /// The checker has not looked, so the outcome may have been right or wrong.
    Unchecked,
}

/// How often one exemption was used.
#[derive(Debug, Clone, Copy)]
pub struct ExemptionCount {
    pub name: &'static str,
    pub kind: ExemptionKind,
    pub count: u64,
}

/// How often the checks and exemptions of one simulator were used, in one seed or in many.
#[derive(Debug, Clone, Default)]
pub struct Coverage {
    pub checks: Vec<CheckCount>,
    pub exemptions: Vec<ExemptionCount>,
}

impl Coverage {
    /// Adds the counts of another run of the same simulator.
    pub fn add(&mut self, other: &Coverage) {
        if self.checks.is_empty() {
            self.clone_from(other);
            return;
        }

        for (sum, check) in self.checks.iter_mut().zip(&other.checks) {
            sum.count += check.count;
        }
        for (sum, exemption) in self.exemptions.iter_mut().zip(&other.exemptions) {
            sum.count += exemption.count;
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
        for ExemptionCount { name, kind, count } in &self.exemptions {
            let kind = match kind {
                ExemptionKind::Excused => "excused",
                ExemptionKind::Unchecked => "unchecked",
            };
            writeln!(f, "exemption {name:<35}{kind:>9}{count:>14}")?;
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

            pub(crate) fn violated(self, message: impl Into<String>) -> $crate::violation::Violation {
                $crate::violation::Violation { check: self.into(), message: message.into() }
            }

            /// Returns the counts of this thread, and resets them.
            pub(crate) fn take_counts() -> Vec<$crate::coverage::CheckCount> {
                vec![$($crate::coverage::CheckCount {
                    name: stringify!($check),
                    frequency: $crate::coverage::Frequency::$frequency,
                    count: COUNTS.with(|counts| counts[Check::$check as usize].take()),
                }),+]
            }
        }

        impl From<Check> for $crate::violation::CheckId {
            fn from(check: Check) -> Self {
                Self { name: [$(stringify!($check)),+][check as usize] }
            }
        }
    };
}

/// Defines the enum `Exemption` of one simulator. Each entry is `Name: Excused,` or `Name: Unchecked,`; see
/// [`ExemptionKind`].
#[macro_export]
macro_rules! exemptions {
    ($($(#[$doc:meta])* $exemption:ident: $kind:ident,)+) => {
        /// A case in which the checker of this simulator excuses an outcome, or does not check it.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Exemption {
            $($(#[$doc])* $exemption,)+
        }

        // This list names no variant, so that the compiler reports an exemption that no checker uses.
        const UNUSED: &[$crate::coverage::ExemptionCount] = &[$($crate::coverage::ExemptionCount {
            name: stringify!($exemption),
            kind: $crate::coverage::ExemptionKind::$kind,
            count: 0,
        }),+];

        thread_local! {
            static USES: [std::cell::Cell<u64>; UNUSED.len()] =
                const { [const { std::cell::Cell::new(0) }; UNUSED.len()] };
        }

        impl Exemption {
            /// Counts one use of this exemption.
            pub(crate) fn count(self) {
                USES.with(|uses| uses[self as usize].set(uses[self as usize].get() + 1));
            }

            /// Counts one use of this exemption if it `applies`, and returns `applies`.
            pub(crate) fn count_if(self, applies: bool) -> bool {
                if applies {
                    self.count();
                }
                applies
            }

            /// Returns the counts of this thread, and resets them.
            pub(crate) fn take_counts() -> Vec<$crate::coverage::ExemptionCount> {
                let mut counts = UNUSED.to_vec();
                USES.with(|uses| counts.iter_mut().zip(uses).for_each(|(row, uses)| row.count = uses.take()));
                counts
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

    exemptions! {
        NeverNeeded: Unchecked,
        Needed: Excused,
    }

    fn take_coverage() -> Coverage {
        Coverage { checks: Check::take_counts(), exemptions: Exemption::take_counts() }
    }

    #[test]
    fn a_check_is_unreached_only_if_no_seed_has_made_it() {
        let mut total = Coverage::default();
        Check::Made.reached();
        total.add(&take_coverage());

        let second_seed = take_coverage();
        assert_eq!(second_seed.unreached(), ["Made", "SwitchedOff", "Unlikely"]);

        total.add(&second_seed);
        assert_eq!(total.unreached(), ["SwitchedOff", "Unlikely"]);
        assert_eq!(total.unreached_common(), ["SwitchedOff"]);
    }

    #[test]
    fn exemptions_are_added_up_over_seeds_and_unused_ones_are_listed_too() {
        let mut total = Coverage::default();
        for _seed in 0..2 {
            assert!(Exemption::Needed.count_if(true));
            assert!(!Exemption::NeverNeeded.count_if(false));
            total.add(&take_coverage());
        }

        let counts: Vec<_> = total.exemptions.iter().map(|row| (row.name, row.count)).collect();
        assert_eq!(counts, [("NeverNeeded", 0), ("Needed", 2)]);
    }

    #[test]
    fn a_violation_names_its_check() {
        assert_eq!(Check::SwitchedOff.violated("a description").check.name, "SwitchedOff");
    }
}
