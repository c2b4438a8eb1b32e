//! Validates and normalizes parameter values, so that entered and read-back values can be compared.

/// The longest accepted value: a quarter of the size of a record in the MGS logs (`MTI_PARAM_MAXLEN`).
pub(super) const MAX_VALUE_BYTES: usize = 1024;

const MIB: i64 = 1 << 20;
/// The assumed page size. Servers with larger pages report a different number for [`Kind::Pages`].
const PAGE_BYTES: i64 = 4096;
/// The maximum RPC size, 64 MiB (`PTLRPC_MAX_BRW_PAGES` in `lustre/include/lustre_net.h`).
const MAX_RPC_PAGES: i64 = 16384;

/// The type of a parameter's value. Ranges are inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// An integer in a range.
    Number(i64, i64),
    /// An integer in a range, or 0.
    ZeroOr(i64, i64),
    /// A number that Lustre stores halved, so it reads back rounded down to even.
    Even,
    /// 0 or 1, or a synonym such as `on`.
    Switch,
    /// MiB, or a size with a suffix.
    Mebibytes(i64, i64),
    /// Bytes, or a size with a suffix.
    Bytes,
    /// The number of pages in an RPC, or a size.
    Pages,
    /// A percentage, with or without `%`.
    Percent,
    /// A state of the MDT's HSM coordinator.
    HsmControl,
    /// A set of quota types.
    Quota,
    /// `UID:GID`.
    Ids,
    /// A string of at most this many bytes.
    Text(usize),
}

impl Kind {
    /// Describes the valid values.
    pub(super) fn range(self) -> String {
        match self {
            Self::Number(min, max) | Self::Mebibytes(min, max) if max >= i32::MAX.into() => {
                format!("{min} or more")
            }
            Self::Number(min, max) | Self::Mebibytes(min, max) => format!("{min} to {max}"),
            Self::ZeroOr(min, max) => format!("0, or {min} to {max}"),
            Self::Even => "0 or more".to_owned(),
            Self::Switch => "0 or 1".to_owned(),
            Self::Bytes => "a size such as 32M".to_owned(),
            Self::Pages => format!("16 to {MAX_RPC_PAGES}, or a size from 64K to 64M"),
            Self::Percent => "0 to 100".to_owned(),
            Self::HsmControl => "enabled, disabled or shutdown".to_owned(),
            Self::Quota => "none, or any of the letters u, g and p".to_owned(),
            Self::Ids => "UID:GID".to_owned(),
            Self::Text(max) => format!("a string of up to {max} bytes"),
        }
    }

    /// Converts an entered or read-back value to a canonical form that Lustre accepts. Returns `None` for an
    /// invalid value.
    pub(super) fn normalize(self, text: &str) -> Option<String> {
        match self {
            Self::ZeroOr(..) if text == "0" => Some(text.to_owned()),
            Self::Number(min, max) | Self::ZeroOr(min, max) => in_range(number(text)?, min, max),
            Self::Even => in_range(number(text)? & !1, 0, i32::MAX.into()),
            Self::Switch => normalize_switch(text),
            Self::Mebibytes(min, max) => in_range(whole_mebibytes(text)?, min, max),
            Self::Bytes => byte_count(text).map(|bytes| bytes.to_string()),
            Self::Pages => in_range(page_count(text)?, 16, MAX_RPC_PAGES),
            Self::Percent => in_range(number(text.strip_suffix('%').unwrap_or(text))?, 0, 100),
            Self::HsmControl => normalize_hsm_control(text),
            Self::Quota => normalize_quota(text),
            Self::Ids => normalize_ids(text),
            Self::Text(max) if text.len() <= max => Some(text.to_owned()),
            Self::Text(_) => None,
        }
    }
}

/// Formats a number if it is in the inclusive range.
fn in_range(number: i64, min: i64, max: i64) -> Option<String> {
    if (min..=max).contains(&number) { Some(number.to_string()) } else { None }
}

/// Accepts the spellings of the kernel's `kstrtobool`.
fn normalize_switch(text: &str) -> Option<String> {
    match text.to_lowercase().as_str() {
        "1" | "on" | "y" | "yes" | "true" => Some("1".to_owned()),
        "0" | "off" | "n" | "no" | "false" => Some("0".to_owned()),
        _ => None,
    }
}

fn normalize_hsm_control(text: &str) -> Option<String> {
    match text {
        "enabled" | "disabled" => Some(text.to_owned()),
        "shutdown" | "stopped" => Some("shutdown".to_owned()),
        _ => None,
    }
}

fn normalize_quota(text: &str) -> Option<String> {
    if text == "none" {
        return Some(text.to_owned());
    }
    let letters: String = "ugp".chars().filter(|letter| text.contains(*letter)).collect();
    if !text.is_empty() && letters.len() == text.len() { Some(letters) } else { None }
}

fn normalize_ids(text: &str) -> Option<String> {
    let (user, group) = text.split_once(':')?;
    let user = in_range(number(user)?, 0, u32::MAX.into())?;
    let group = in_range(number(group)?, 0, u32::MAX.into())?;
    Some(format!("{user}:{group}"))
}

fn whole_mebibytes(text: &str) -> Option<i64> {
    let bytes = size(text, MIB)?;
    if bytes % MIB == 0 { Some(bytes / MIB) } else { None }
}

fn byte_count(text: &str) -> Option<u64> {
    // The default is `u64::MAX`, which does not fit the `i64` of `size` but must be accepted.
    size(text, 1).and_then(|bytes| u64::try_from(bytes).ok()).or_else(|| text.parse().ok())
}

/// A small number means pages, and a large one means bytes (`max_rpc_store` in
/// `lustre/obdclass/lprocfs_status.c`).
fn page_count(text: &str) -> Option<i64> {
    match number(text) {
        Some(pages) if pages <= MAX_RPC_PAGES => Some(pages),
        _ => Some(size(text, 1)? / PAGE_BYTES),
    }
}

/// Parses a decimal number. Leading zeros are rejected, because the kernel reads them as octal in some
/// places.
fn number(text: &str) -> Option<i64> {
    text.parse().ok().filter(|number: &i64| number.to_string() == text)
}

/// Parses a size into bytes; `unit` applies if there is no suffix. Suffixes are powers of two, with or
/// without `B` or `iB` (`sysfs_memparse` in `lustre/obdclass/lprocfs_status.c`).
fn size(text: &str, unit: i64) -> Option<i64> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = match text[digits.len()..].to_uppercase().as_str() {
        "" => unit,
        "K" | "KB" | "KIB" => 1 << 10,
        "M" | "MB" | "MIB" => MIB,
        "G" | "GB" | "GIB" => 1 << 30,
        "T" | "TB" | "TIB" => 1 << 40,
        _ => return None,
    };
    number(digits)?.checked_mul(unit)
}

/// Returns whether two values are equivalent, or `None` if that cannot be determined. For a parameter that is
/// not in the catalog, only two numbers or two words are compared, because values like `4M`, `on` or `+NRA`
/// can read back in another form.
pub(super) fn same(kind: Option<Kind>, one: &str, other: &str) -> Option<bool> {
    if one == other {
        return Some(true);
    }
    if let Some(kind) = kind
        && let (Some(one), Some(other)) = (kind.normalize(one), kind.normalize(other))
    {
        return Some(one == other);
    }

    let are_numbers = number(one).is_some() && number(other).is_some();
    if are_numbers || (is_word(one) && is_word(other)) { Some(false) } else { None }
}

fn is_word(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_lowercase() || "_/".contains(c))
}

/// The reason why a value is invalid for every parameter.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidValue {
    /// The MGS treats an empty value as a deletion (`mgs_set_param` in `lustre/mgs/mgs_llog.c`).
    #[error("the value is empty; to remove a setting, use `ctool fs param unset`")]
    Empty,
    #[error("the value is longer than {MAX_VALUE_BYTES} bytes")]
    TooLong,
    /// Each node passes the value to `lctl` in single quotes (`lustre/conf/99-lustre.rules`).
    #[error("a value cannot contain single quotes or control characters")]
    UnsafeCharacter,
}

/// Applies the checks that hold for the values of all parameters.
pub(super) fn check(value: &str) -> Result<(), InvalidValue> {
    if value.trim().is_empty() {
        Err(InvalidValue::Empty)
    } else if value.len() > MAX_VALUE_BYTES {
        Err(InvalidValue::TooLong)
    } else if value.contains(|c: char| c.is_control() || c == '\'') {
        Err(InvalidValue::UnsafeCharacter)
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Kind::*;
    use super::*;

    #[test]
    fn values_are_normalized_or_rejected() {
        for (kind, entered, expected) in [
            (Number(1, 256), "256", "256"),
            (Number(1, 256), "257", ""),
            (Number(1, 256), "010", ""),
            (Number(-1, 9), "-1", "-1"),
            (ZeroOr(32, 99), "0", "0"),
            (ZeroOr(32, 99), "1", ""),
            (Even, "601", "600"),
            (Switch, "On", "1"),
            (Switch, "2", ""),
            (Mebibytes(0, 2047), "1G", "1024"),
            (Mebibytes(0, 2047), "2G", ""),
            (Mebibytes(0, 2047), "5K", ""),
            (Bytes, "32M", "33554432"),
            (Bytes, "-1", ""),
            (Bytes, "18446744073709551615", "18446744073709551615"),
            (Bytes, "9999999999999T", ""),
            (Pages, "4M", "1024"),
            (Pages, "1024", "1024"),
            (Pages, "1048576", "256"),
            (Pages, "128M", ""),
            (Pages, "8", ""),
            (Percent, "17%", "17"),
            (HsmControl, "stopped", "shutdown"),
            (HsmControl, "purge", ""),
            (Quota, "pu", "up"),
            (Quota, "ux", ""),
            (Ids, "99:99", "99:99"),
            (Ids, "99", ""),
            (Text(3), "abcd", ""),
        ] {
            assert_eq!(kind.normalize(entered).unwrap_or_default(), expected, "{kind:?} {entered}");
        }
    }

    #[test]
    fn values_that_may_read_back_differently_are_not_reported() {
        for (kind, one, other, expected) in [
            (Some(Pages), "4M", "1024", Some(true)),
            (Some(Pages), "4M", "256", Some(false)),
            (Some(Number(1, 256)), "999", "8", Some(false)),
            (Some(Mebibytes(0, 9999)), "10%", "800", None),
            (None, "4M", "1024", None),
            (None, "on", "1", None),
            (None, "crc32c", "crc32 adler [crc32c]", None),
            (None, "always", "never", Some(false)),
        ] {
            assert_eq!(same(kind, one, other), expected, "{one} {other}");
        }
    }
}
