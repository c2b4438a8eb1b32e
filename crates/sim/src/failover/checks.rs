//! The list of the checks of the failover simulator.

crate::coverage::checks! {
    /// After the faults have stopped, all requests complete.
    AllWorkCompletes: Common,
}
