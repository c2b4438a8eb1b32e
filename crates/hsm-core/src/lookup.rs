//! What the shell finds out about requests: whose files they are, and where their data lies.

use coordinatool_hsm_protocol::action::{Action, RequestKey};

/// What is known of a file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Attributes {
    /// User.
    pub uid: u32,
    /// Group.
    pub gid: u32,
    /// Project, 0 for none.
    pub project: u32,
    /// Bytes.
    pub size: u64,
    /// Job that made the file, if Lustre recorded it.
    pub job: Option<Box<str>>,
}

/// What costs more to find out than user and group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Wanted {
    /// The project.
    pub project: bool,
    /// The job.
    pub job: bool,
}

/// Something to be located.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sought {
    /// Which request.
    pub key: RequestKey,
    /// What it is about to do.
    pub action: Action,
    /// In which archive.
    pub archive_id: u32,
    /// A connected mover with the least work, among equals any: of several good hosts, this one.
    pub focus: Option<String>,
    /// Its data.
    pub data: Box<[u8]>,
}

/// Where something lies. Names are 1 to 255 bytes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Location {
    /// The tape or other medium.
    pub tape: Option<String>,
    /// The mover that can read it best.
    pub host: Option<String>,
    /// Where on the medium: lower is nearer to its begin.
    pub position: Option<u64>,
}

/// What a locator says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Located {
    /// It lies here; nothing known is as good as no answer.
    At(Location),
    /// The locator failed, or took too long.
    Failed,
}
