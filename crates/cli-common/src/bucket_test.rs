//! The interface through which `ctool doctor` lets `coordinatool-mover` test an S3 destination.

use serde::{Deserialize, Serialize};

/// `coordinatool-mover test-bucket URL FSNAME` prints one [`BucketReport`] as JSON.
pub const COMMAND: &str = "test-bucket";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BucketReport {
    Tested {
        damaged_upload: DamagedUpload,
        /// The bucket has versioning enabled, and neither the mover nor a lifecycle rule is known to delete
        /// old versions.
        keeps_deleted_objects: bool,
        /// A lifecycle rule deletes current copies. Older movers do not report this.
        #[serde(default)]
        expires_copies: bool,
    },
    /// The test cannot start here, for example without the credentials. The text is the reason.
    NotStarted(String),
    /// A request failed. The text is the cause.
    Failed(String),
}

/// The reaction of a server to an upload whose data does not match its digests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DamagedUpload {
    Rejected,
    /// The server stores the data, and the mover notices the damage.
    Stored,
    /// The server stores the data, and reports the digest of the undamaged data.
    Confirmed,
}
