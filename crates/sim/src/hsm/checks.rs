//! The list of the checks of the HSM simulator.

crate::coverage::checks! {
    /// After the faults have stopped, all requests complete and all readers get their data.
    AllWorkCompletes: Common,
}
