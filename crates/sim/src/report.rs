//! What the reports of both simulators have in common.

/// Makes `Report` of counts, each with the name of its row and whether a zero over many seeds means that the simulator does
/// not do its job. Arrays of counts come first, each with the names of its rows; `width` is that of the column of names.
macro_rules! report {
    (
        width $width:literal;
        arrays { $($(#[$array_doc:meta])* $array:ident: $names:ident;)* }
        $($(#[$doc:meta])* $field:ident: $name:literal, $must:literal;)*
    ) => {
        /// Counts of one run, or of many.
        #[derive(Debug, Clone, Default)]
        pub struct Report {
            /// Hash of everything that happened, in order.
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

            /// Rows that stayed at zero although many runs should have moved them.
            pub fn faults_without_effect(&self) -> Vec<&'static str> {
                self.rows().filter(|(_, count, must)| *must && *count == 0).map(|(name, ..)| name.trim()).collect()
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
pub(super) use report;
