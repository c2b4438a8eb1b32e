//! The commands that `ctool` sends to the policy engine for an ordinary user.
//!
//! The names of the options are part of the protocol. An engine rejects a name that it does not know, so a
//! new option needs `#[serde(default)]`, and must not be sent while it has its default value.

use std::ffi::OsString;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::policy::{DuOptions, FindOptions, UndeleteOptions};

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UserCommand {
    /// The mount point on the user's host. All paths in the options and in the output start with it.
    pub mount: OsString,
    pub verb: UserVerb,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UserVerb {
    Find(FindOptions),
    Du(DuOptions),
    Undelete(UndeleteOptions),
}

/// Serializes a path that need not be UTF-8.
pub(crate) mod optional_path {
    use serde::{Deserializer, Serializer};

    use super::*;

    pub(crate) fn serialize<S: Serializer>(path: &Option<PathBuf>, serializer: S) -> Result<S::Ok, S::Error> {
        path.as_ref().map(|path| path.as_os_str()).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<PathBuf>, D::Error> {
        Ok(Option::<OsString>::deserialize(deserializer)?.map(PathBuf::from))
    }
}
