//! The parameter `mdd.*.changelog_mask`, which selects the types of records.

use super::Kind;
use crate::mdt::Errno;

/// The names of all types, in the order of their numbers (`changelog_type2str`, lustre_user.h).
const NAMES: [&str; 25] = [
    "MARK", "CREAT", "MKDIR", "HLINK", "SLINK", "MKNOD", "UNLNK", "RMDIR", "RENME", "RNMTO", "OPEN", "CLOSE",
    "LYOUT", "TRUNC", "SATTR", "XATTR", "HSM", "MTIME", "CTIME", "ATIME", "MIGRT", "FLRW", "RESYNC", "GXATR",
    "NOPEN",
];
/// The types that `CHANGELOG_DEFMASK` omits.
const AUDIT_TYPES: [&str; 4] = ["OPEN", "ATIME", "GXATR", "NOPEN"];

/// A set of changelog record types. It has one element per type, which is true if the type is in the set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mask([bool; NAMES.len()]);

impl Default for Mask {
    fn default() -> Self {
        Self(NAMES.map(|name| !AUDIT_TYPES.contains(&name)))
    }
}

impl Mask {
    /// Returns the mask that has only MARK (`CHANGELOG_MINMASK`).
    pub fn minimal() -> Self {
        Self(NAMES.map(|name| name == "MARK"))
    }

    pub fn contains(self, kind: Kind) -> bool {
        self.0[kind as usize]
    }

    /// Applies words such as `+HSM -CLOSE`. A first word without a sign replaces the mask (`cfs_str2mask`).
    pub fn change(&mut self, text: &str) -> Result<(), Errno> {
        let is_relative = text.trim_start().starts_with(['+', '-']);
        let mut types = if is_relative { self.0 } else { [false; NAMES.len()] };

        // A sign also applies to the following words.
        let mut is_added = true;
        for word in text.split_whitespace() {
            let name = word.trim_start_matches(['+', '-']);
            if name != word {
                is_added = word.starts_with('+');
            }
            let number =
                NAMES.iter().position(|known| known.eq_ignore_ascii_case(name)).ok_or(Errno::INVAL)?;
            types[number] = is_added;
        }

        // MARK cannot be turned off.
        types[0] = true;
        self.0 = types;
        Ok(())
    }

    pub fn to_param(self) -> String {
        NAMES.iter().zip(self.0).filter(|(_, is_on)| *is_on).map(|(name, _)| format!("{name} ")).collect()
    }
}
