//! The list of the checks of the policy simulator.

crate::coverage::checks! {
    /// After the faults have stopped, the index has a current row for each file.
    IndexConverges: Common,
}
