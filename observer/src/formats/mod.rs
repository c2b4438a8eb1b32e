//! The formats of Lustre's statistics, a line at a time.

pub mod histogram;
pub mod job_stats;
pub mod network;
pub mod quota;
pub mod recovery;
pub mod stats;
