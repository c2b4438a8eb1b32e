//! The pure parts of the OCF resource agent API: metadata and environment variables. The exit codes are in
//! [`coordinatool_ha_api::ocf`].

pub mod environment;
pub mod metadata;
