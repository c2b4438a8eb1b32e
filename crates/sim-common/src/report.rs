//! The macro that defines the `Report` type of each simulator.

/// Defines a `Report` struct of counters.
///
/// Each counter has a row label and a flag. If the flag is true, the counter must not stay zero over many
/// seeds, because that would mean that the simulator never exercises the case. Arrays of counters come first,
/// each with its row labels. `width` is the width of the label column.
#[macro_export]
macro_rules! report {
    (
        width $width:literal;
        arrays { $($(#[$array_doc:meta])* $array:ident: $names:ident;)* }
        $($(#[$doc:meta])* $field:ident: $name:literal, $must:literal;)*
    ) => {
        /// Counters of one run, or the sum over many runs.
        #[derive(Debug, Clone, Default)]
        pub struct Report {
            /// Hash of all events, in order.
            pub fingerprint: u64,
            $($(#[$array_doc])* pub $array: [u64; $names.len()],)*
            $($(#[$doc])* pub $field: u64,)*
        }

        impl Report {
            fn rows(&self) -> impl Iterator<Item = (&'static str, u64, bool)> {
                [$(($name, self.$field, $must)),*].into_iter()
                    $(.chain($names.into_iter().zip(self.$array).map(|(name, count)| (name, count, true))))*
            }

            /// Adds the counts of another run.
            pub fn add(&mut self, other: &Report) {
                self.fingerprint = self.fingerprint_with(other);
                $(self.$array.iter_mut().zip(other.$array).for_each(|(sum, count)| *sum += count);)*
                $(self.$field += other.$field;)*
            }

            /// Returns the labels of the counters that are zero although many runs should have incremented
            /// them.
            pub fn faults_without_effect(&self) -> Vec<&'static str> {
                self.rows().filter(|(_, count, must)| *must && *count == 0).map(|(name, ..)| name.trim()).collect()
            }
        }

        impl $crate::simulator::Counters for Report {
            fn add(&mut self, other: &Report) {
                Report::add(self, other);
            }

            fn fingerprint(&self) -> u64 {
                self.fingerprint
            }

            fn faults_without_effect(&self) -> Vec<&'static str> {
                Report::faults_without_effect(self)
            }
        }

        impl std::fmt::Display for Report {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                for (name, count, _) in self.rows() {
                    writeln!(f, "{name:<0$}{count:>14}", $width)?;
                }
                writeln!(f, "{:<2$}{:>#14x}", "fingerprint", self.fingerprint, $width)
            }
        }
    };
}
