//! Names of the redis keys and their fields.
//!
//! Two hashes are shared with the C coordinatool 0.4 (`copytool/redis.c`): `coordinatool_requests` and
//! `coordinatool_assigned`. Their fields consist of a request's cookie and data FID. Data that the C version
//! does not support is in keys that start with `coordinatool_rs_`. A configured namespace replaces the prefix
//! `coordinatool`.

use coordinatool_hsm_protocol::action::RequestKey;
use lustreapi_sys::Fid;

/// The namespace that the C coordinatool uses.
pub const C_NAMESPACE: &str = "coordinatool";

/// A dummy field that a clean shutdown and each failover term write to the shared assignments hash. When the
/// C coordinatool starts, it removes this field, like any assignment without a request. A missing field
/// therefore shows that the C coordinatool has run since the field was written.
pub const CANARY: &str = "ffffffffffffffffffffffffffffffffffffffffffffffff";

/// The hashes that hold requests, assignments and notes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Hash {
    /// Requests as JSON, shared with the C coordinatool.
    Requests,
    /// The mover id of each assigned request, shared with the C coordinatool.
    Assigned,
    /// Requests that the C coordinatool cannot read.
    OwnRequests,
    /// Assignments that the C coordinatool cannot read.
    OwnAssigned,
    /// Notes of the coordinator.
    Notes,
}

impl Hash {
    pub const ALL: [Self; 5] =
        [Self::Requests, Self::Assigned, Self::OwnRequests, Self::OwnAssigned, Self::Notes];
}

/// The key names of one namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Names {
    namespace: String,
}

impl Names {
    /// Creates the key names for a namespace that has passed [`validate_namespace`].
    pub fn new(namespace: &str) -> Self {
        Self { namespace: namespace.to_owned() }
    }

    /// Returns the prefix of all keys.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Returns the key of a hash.
    pub fn hash(&self, hash: Hash) -> String {
        let rest = match hash {
            Hash::Requests => "requests",
            Hash::Assigned => "assigned",
            Hash::OwnRequests => "rs_requests",
            Hash::OwnAssigned => "rs_assigned",
            Hash::Notes => "rs_notes",
        };
        format!("{}_{rest}", self.namespace)
    }

    /// Returns the temporary key in which a hash is rebuilt before it replaces the real one.
    pub fn temporary_hash(&self, hash: Hash) -> String {
        let rest = match hash {
            Hash::Requests => "requests",
            Hash::Assigned => "assigned",
            Hash::OwnRequests => "own_requests",
            Hash::OwnAssigned => "own_assigned",
            Hash::Notes => "notes",
        };
        format!("{}_rs_new_{rest}", self.namespace)
    }

    /// Returns the key of the metadata: the last writer, the file system and the clean shutdown marker.
    pub fn meta(&self) -> String {
        format!("{}_rs_meta", self.namespace)
    }

    /// Returns the key of the hash that holds the failover lease and the id of the failover group.
    pub fn lease(&self) -> String {
        format!("{}_rs_lease", self.namespace)
    }

    /// Returns the key of the hash with one member record for each failover daemon.
    pub fn daemons(&self) -> String {
        format!("{}_rs_daemons", self.namespace)
    }

    /// Returns the key of the hash to which unreadable values are moved.
    pub fn quarantine(&self) -> String {
        format!("{}_rs_quarantine", self.namespace)
    }
}

const MAX_NAMESPACE_BYTES: usize = 64;

/// A name that cannot be a namespace.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NamespaceError {
    #[error(
        "`{0}` is not a namespace: expected 1 to {MAX_NAMESPACE_BYTES} letters, digits, `_`, `-`, `.` or \
         `:` (the default is `{C_NAMESPACE}`, which the C coordinatool uses)"
    )]
    Malformed(String),
    #[error(
        "`{0}` is not a namespace: it must not contain `_rs_` or end in `_rs`, which is reserved for \
         internal keys"
    )]
    Reserved(String),
}

/// Validates a namespace.
///
/// # Errors
/// Fails if the name is not allowed.
pub fn validate_namespace(name: &str) -> Result<(), NamespaceError> {
    let has_valid_characters =
        name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.' | ':'));
    if name.is_empty() || name.len() > MAX_NAMESPACE_BYTES || !has_valid_characters {
        return Err(NamespaceError::Malformed(name.to_owned()));
    }

    // The keys of such a namespace would collide with the `_rs_` keys of another namespace.
    if name.ends_with("_rs") || name.contains("_rs_") {
        return Err(NamespaceError::Reserved(name.to_owned()));
    }
    Ok(())
}

/// Length of a request's field name.
pub const FIELD_BYTES: usize = 48;

/// Formats a field name: the cookie and FID in hexadecimal, as the C coordinatool writes them
/// (`%016x%016x%08x%08x`).
pub fn field_bytes(cookie: u64, fid: Fid) -> [u8; FIELD_BYTES] {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut text = [0; FIELD_BYTES];
    let tail = u64::from(fid.oid) << 32 | u64::from(fid.ver);
    for (digits, value) in text.as_chunks_mut::<16>().0.iter_mut().zip([cookie, fid.seq, tail]) {
        for ([high, low], byte) in digits.as_chunks_mut().0.iter_mut().zip(value.to_be_bytes()) {
            *high = DIGITS[usize::from(byte >> 4)];
            *low = DIGITS[usize::from(byte & 15)];
        }
    }
    text
}

/// Returns [`field_bytes`] as a string.
pub fn field(cookie: u64, fid: Fid) -> String {
    field_bytes(cookie, fid).into_iter().map(char::from).collect()
}

/// Parses a field name into its cookie and FID.
pub fn parse_field(field: &[u8]) -> Option<(u64, Fid)> {
    let field: &[u8; FIELD_BYTES] = field.try_into().ok()?;
    let cookie = parse_hex(&field[..16])?;
    let sequence = parse_hex(&field[16..32])?;
    let oid_and_version = parse_hex(&field[32..])?;
    Some((cookie, Fid::new(sequence, (oid_and_version >> 32) as u32, oid_and_version as u32)))
}

/// Parses lower-case hexadecimal digits. `from_str_radix` would also accept a sign.
fn parse_hex(digits: &[u8]) -> Option<u64> {
    let mut value = 0_u64;
    for byte in digits {
        let digit = match byte {
            b'0'..=b'9' => byte - b'0',
            b'a'..=b'f' => byte - b'a' + 10,
            _ => return None,
        };
        value = value << 4 | u64::from(digit);
    }
    Some(value)
}

/// Returns the field name of a request that the C coordinatool cannot read. It uses the FID instead of the
/// data FID.
pub fn own_field(key: &RequestKey) -> String {
    field(key.cookie, key.fid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_names_match_the_c_version() {
        // Captured from a real redis, written by the C coordinatool 0.4.
        let fid = Fid::new(0x2_0000_0402, 6, 0);
        let text = "000000006b00d66600000002000004020000000600000000";
        assert_eq!(field(0x6b00_d666, fid), text);
        assert_eq!(parse_field(text.as_bytes()), Some((0x6b00_d666, fid)));
        let all = Fid::new(u64::MAX, u32::MAX, u32::MAX);
        assert_eq!(field(u64::MAX, all), CANARY);
        assert_eq!(parse_field(CANARY.as_bytes()), Some((u64::MAX, all)));
        for bad in ["", "x", &text[1..], &text.replace('6', "F"), &text.replace("0000", "+000")] {
            assert_eq!(parse_field(bad.as_bytes()), None, "{bad}");
        }
    }

    #[test]
    fn namespaces_do_not_overlap() {
        let all = |names: &Names| {
            let mut keys: Vec<_> = Hash::ALL.iter().map(|hash| names.hash(*hash)).collect();
            keys.extend(Hash::ALL.iter().map(|hash| names.temporary_hash(*hash)));
            keys.extend([names.meta(), names.quarantine()]);
            keys
        };
        let c = Names::new(C_NAMESPACE);
        let keys = all(&c);
        assert_eq!(keys[..2], ["coordinatool_requests", "coordinatool_assigned"]);
        assert!(keys[2..].iter().all(|key| key.starts_with("coordinatool_rs_")), "{keys:?}");
        let other = all(&Names::new("scratch"));
        let mut both: Vec<_> = keys.iter().chain(&other).collect();
        both.sort();
        both.dedup();
        assert_eq!(both.len(), 24);
        for good in ["coordinatool", "a", "fs:scratch.1-x_y", "x_rsync"] {
            assert_eq!(validate_namespace(good), Ok(()), "{good}");
        }
        for bad in ["", "a b", "coordinatool_rs", "a_rs_new", "\u{e9}", &"x".repeat(65)] {
            assert!(validate_namespace(bad).is_err(), "{bad}");
        }
    }
}
