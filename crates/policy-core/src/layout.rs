//! The placement of a file's data, and the state of the OSTs.

use coordinatool_policy_api::file::OstIndex;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MirrorId(pub u16);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Layout {
    /// An ordinary file has one mirror. Released files, directories and files without a layout have no
    /// mirror.
    pub mirrors: Vec<Mirror>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Mirror {
    pub id: MirrorId,
    /// A component of the mirror has missed a write, or its components do not cover the whole file.
    pub stale: bool,
    /// The owner has excluded the mirror from resyncs, to keep it as a snapshot.
    pub nosync: bool,
    /// The distinct pools of the components that have OST objects.
    pub pools: Vec<String>,
    /// Sorted and distinct. Empty if all data is on the MDT.
    pub osts: Vec<OstIndex>,
}

impl Mirror {
    /// Returns whether the mirror uses this pool and no other.
    pub fn is_in_pool(&self, pool: &str) -> bool {
        self.pools == [pool]
    }

    pub fn has_data_on(&self, osts: &[OstIndex]) -> bool {
        self.osts.iter().any(|ost| osts.contains(ost))
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ost {
    pub index: OstIndex,
    pub pools: Vec<String>,
    /// Both sizes are zero if the OST does not respond.
    pub used_bytes: u64,
    pub available_bytes: u64,
    /// The OST responds, and is neither degraded nor read-only.
    pub healthy: bool,
}

/// `LOV_MAXPOOLNAME` in `lustre_user.h`.
const MAX_POOL_NAME_BYTES: usize = 15;
/// `lov_pool_is_reserved` in `lustre_user.h`.
const RESERVED_POOL_NAMES: [&str; 3] = ["none", "ignore", "inherit"];

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPoolName {
    #[error("write the pool `{fsname}.{pool}` without the name of the file system: `{pool}`")]
    Qualified { fsname: String, pool: String },
    #[error("Lustre reserves the name `{0}`, so no pool has it")]
    Reserved(String),
    #[error("`{0}` is not a pool name; use 1 to {MAX_POOL_NAME_BYTES} letters, digits, `_` or `-`")]
    Syntax(String),
}

pub(crate) fn parse_pool_name(text: &str) -> Result<String, InvalidPoolName> {
    if let Some((fsname, pool)) = text.split_once('.') {
        return Err(InvalidPoolName::Qualified { fsname: fsname.to_owned(), pool: pool.to_owned() });
    }
    if RESERVED_POOL_NAMES.contains(&text) {
        return Err(InvalidPoolName::Reserved(text.to_owned()));
    }

    let is_valid = (1..=MAX_POOL_NAME_BYTES).contains(&text.len())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-');
    if is_valid { Ok(text.to_owned()) } else { Err(InvalidPoolName::Syntax(text.to_owned())) }
}
