//! The list of the checks of the HA simulator.

crate::coverage::checks! {
    /// After the faults have stopped, all resources run.
    ClusterRecovers: Common,
}
