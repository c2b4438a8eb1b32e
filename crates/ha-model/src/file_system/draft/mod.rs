//! Drafts of `ha.d/NAME.yaml`, for a person to read: of free devices, or of what is mounted.

mod append;
mod free;
mod from_devices;
mod from_mounted;
#[cfg(test)]
mod tests;
mod text;

use std::collections::BTreeMap;

pub use append::append;
pub use free::why_not;
pub use from_devices::from_devices;
pub use from_mounted::from_mounted;
use serde::{Deserialize, Serialize};
pub use text::scalar;

/// What [`super::llog::targets`] makes of a file system's client log.
pub type Registered = BTreeMap<String, Vec<String>>;

/// A draft.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Draft {
    /// YAML, with comments.
    pub text: String,
    /// What its reader must know.
    pub warnings: Vec<String>,
    /// The file system is there already: the text is what to add to its file, see [`append()`].
    pub extends: bool,
}
