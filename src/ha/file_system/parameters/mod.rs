//! Lustre's parameters: what the logs of the MGS hold, what the servers have, and how both are changed.

pub mod status;
