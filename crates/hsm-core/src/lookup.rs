//! Results of lookups that the shell performs: the owner of a request's file and the location of its archived
//! copy.

use coordinatool_hsm_protocol::action::{Action, RequestKey};

/// Attributes of a file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Attributes {
    /// The owner's user id.
    pub uid: u32,
    /// The owner's group id.
    pub gid: u32,
    /// The project id, or 0 for none.
    pub project: u32,
    /// The file size in bytes.
    pub size: u64,
    /// The job that created the file, if Lustre recorded it.
    pub job: Option<Box<str>>,
}

/// Selects the optional attributes, which are more expensive to look up than user and group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct WantedAttributes {
    /// Look up the project id.
    pub project: bool,
    /// Look up the job name.
    pub job: bool,
}

/// A request that the locator is to locate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocateRequest {
    /// The request's cookie and FID.
    pub key: RequestKey,
    /// The request's action.
    pub action: Action,
    /// The request's archive id.
    pub archive_id: u32,
    /// One of the least loaded connected movers. The locator should prefer it if several hosts are equally
    /// suitable.
    pub focus: Option<String>,
    /// The data that the user passed with the request.
    pub data: Box<[u8]>,
}

/// The location of an archived copy. Names are 1 to 255 bytes long.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Location {
    /// The tape or other medium.
    pub tape: Option<String>,
    /// The mover that is best placed to read the copy.
    pub host: Option<String>,
    /// The position on the medium; lower values are nearer to its start.
    pub position: Option<u64>,
}

/// The locator's result for one request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Located {
    /// The location of the copy. An empty location is treated as if there were no locator.
    At(Location),
    /// The locator failed or timed out.
    Failed,
}
