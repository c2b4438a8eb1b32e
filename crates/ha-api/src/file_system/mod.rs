//! Lustre file systems: their status, devices and parameters.

pub mod device;
pub mod parameter_patterns;
pub mod parameters;
pub mod status;
pub mod zfs;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The role of a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// A management target, which holds only the MGS.
    Mgt,
    /// A metadata target.
    Mdt,
    /// An object storage target.
    Ost,
}

/// A generated file system configuration.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Draft {
    /// YAML, with comments.
    pub text: String,
    /// Warnings for the administrator who reviews the draft.
    pub warnings: Vec<String>,
    /// The file system already exists, and `text` is to be added to its file with `append`.
    pub extends: bool,
}

/// Returns a shell pipeline that migrates all files off an OST when it is run on a client. Also returns a
/// replacement for the pipeline's last command, for clients older than Lustre 2.17.
///
/// `lfs migrate` can read file names from standard input since 2.17, and the `lfs_migrate` script will be
/// removed after 2.20 (lfs_migrate(1)). The script's rsync fallback is disabled because it would give a file
/// a new FID, under which its archived copy cannot be found.
pub fn migration(ost: &str) -> (String, &'static str) {
    (
        format!("lfs find MOUNT --ost {ost}_UUID -type f -print0 | lfs migrate -0"),
        "| lfs_migrate -0 -y --no-rsync",
    )
}
