//! Generates drafts of `ha.d/NAME.yaml` from free devices or mounted targets, for an administrator to review.

mod append;
mod free;
mod from_devices;
mod from_mounted;
mod pools;
#[cfg(test)]
mod tests;
mod text;

use std::collections::BTreeMap;

pub use append::{FlowStyleError, append};
pub use from_devices::{from_devices, from_devices_on_zfs};
pub use from_mounted::{from_mounted, from_mounted_with_options};
pub use pools::{InvalidLayout, PoolLayout};
pub use text::scalar;

/// The NIDs of each target that is registered with the MGS, as returned by [`super::llog::targets`].
pub type Registered = BTreeMap<String, Vec<String>>;
