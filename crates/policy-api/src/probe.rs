//! The result of a probe: some changes of a file on one MDT, which must appear in that MDT's changelog.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangelogFault {
    /// A name such as `lustre-MDT0000`.
    pub mdt: String,
    pub missing: MissingRecords,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MissingRecords {
    /// All records are missing. This happens if the MDT has no changelog user.
    All,
    /// The names of the types, as in `changelog_mask`.
    Types(Vec<String>),
}

impl std::fmt::Display for ChangelogFault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mdt = &self.mdt;
        match &self.missing {
            MissingRecords::All => write!(
                f,
                "{mdt} did not record the changes of a test file; run `lctl --device {mdt} \
                 changelog_register` on the MDS and update `changelog_user`, or check \
                 `mdd.{mdt}.changelog_mask` if the user exists"
            ),
            MissingRecords::Types(types) => write!(
                f,
                "the changelog of {mdt} omits records that the engine needs; run \
                 `lctl set_param -P mdd.{mdt}.changelog_mask='+{}'` on the MGS, and then `ctool policy scan`",
                types.join(" +")
            ),
        }
    }
}
