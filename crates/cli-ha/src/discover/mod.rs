//! Builds an HA configuration from the Lustre targets that a probe script finds on the servers.

mod disks;
pub mod layout;
pub mod parse;
pub mod yaml;
