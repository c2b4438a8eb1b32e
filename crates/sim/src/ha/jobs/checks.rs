//! The list of the checks of the jobs simulator.

crate::coverage::checks! {
    /// A disk that holds data is not formatted.
    FormatDestroysNoData: Common,
}
