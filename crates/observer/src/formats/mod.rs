//! Line-based parsers for Lustre statistics files and for the output of storage tools.

pub mod block_stat;
pub mod changelog;
pub mod histogram;
pub mod job_id;
pub mod job_stats;
pub mod multipath;
pub mod network;
pub mod nrs;
pub mod quota;
pub mod recovery;
pub mod stats;
pub mod txgs;
pub mod zpool;
