//! The results of a *survey*: a periodic pass that sums up all files in the index.

pub mod history;
pub mod profiles;
pub mod totals;
pub mod usage;
