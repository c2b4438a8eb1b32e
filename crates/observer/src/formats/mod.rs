//! The formats of Lustre's statistics and of the tools of its storage, a line at a time.

pub mod histogram;
pub mod job_stats;
pub mod multipath;
pub mod network;
pub mod quota;
pub mod recovery;
pub mod stats;
pub mod zpool;
