//! The commands that the HSM daemon runs for users. The output is a JSON list with a [`FileResult`] per path.

use serde::{Deserialize, Serialize};

pub const MAX_FILES: usize = 100;

/// Users name files only by path. With FIDs, they could probe files in directories that are closed to them.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FileCommand {
    pub verb: FileVerb,
    /// Relative to the root of the file system, and without symbolic links.
    pub paths: Vec<Vec<u8>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileVerb {
    /// The result for each file is the API's `FileReport`.
    Explain,
    /// The result for each file is a [`Cancellation`].
    Cancel,
}

pub type FileResult<T> = Result<T, FileError>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cancellation {
    Cancelled,
    /// The daemon has no restore request for the file. The file's MDT may still have such a request.
    NoRestore,
}

/// Why a command fails for one file. Each message is printed after the file's path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum FileError {
    #[error("permission denied")]
    PermissionDenied,
    #[error("does not exist")]
    NotFound,
    #[error("is not a regular file")]
    NotRegular,
    #[error("only the owner of a file may cancel its restore, because other users may be waiting for it")]
    NotOwner,
    #[error("the HSM daemon cannot open the file")]
    #[serde(other)]
    Unreadable,
}
