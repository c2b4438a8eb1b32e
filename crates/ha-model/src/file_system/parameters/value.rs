//! The values that parameters take, and how they read back.

/// The longest value, in bytes: a quarter of a record (`MTI_PARAM_MAXLEN`).
pub(super) const LONGEST: usize = 1024;

const MIB: i64 = 1 << 20;
/// Servers with larger pages read [`Kind::Pages`] back in another number.
const PAGE: i64 = 4096;
/// The most that an RPC holds, in pages: 64 MiB (`PTLRPC_MAX_BRW_PAGES` in `lustre/include/lustre_net.h`).
const MOST_PAGES: i64 = 16384;

/// What a parameter takes. Ranges include their ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A whole number.
    Number(i64, i64),
    /// The same, or 0.
    ZeroOr(i64, i64),
    /// A number of which only the half is kept.
    Even,
    /// 0 or 1, or a word for that.
    Switch,
    /// MiB, or a size with a suffix.
    Mebibytes(i64, i64),
    /// Bytes, or a size with a suffix.
    Bytes,
    /// Pages of an RPC, or a size.
    Pages,
    /// With or without the sign.
    Percent,
    /// A state of the HSM coordinator.
    HsmControl,
    /// Kinds of quota.
    Quota,
    /// `UID:GID`.
    Ids,
    /// At most so many bytes.
    Text(usize),
}

impl Kind {
    /// What it takes, in words.
    pub(super) fn range(self) -> String {
        match self {
            Self::Number(least, most) | Self::Mebibytes(least, most) if most >= i32::MAX.into() => {
                format!("{least} or more")
            }
            Self::Number(least, most) | Self::Mebibytes(least, most) => format!("{least} to {most}"),
            Self::ZeroOr(least, most) => format!("0, or {least} to {most}"),
            Self::Even => "0 or more".to_owned(),
            Self::Switch => "0 or 1".to_owned(),
            Self::Bytes => "a size such as 32M".to_owned(),
            Self::Pages => format!("16 to {MOST_PAGES}, or a size from 64K to 64M"),
            Self::Percent => "0 to 100".to_owned(),
            Self::HsmControl => "enabled, disabled or shutdown".to_owned(),
            Self::Quota => "none, or some of the letters u, g and p".to_owned(),
            Self::Ids => "UID:GID".to_owned(),
            Self::Text(most) => format!("a text of up to {most} bytes"),
        }
    }

    /// One spelling for all that mean the same, whether typed or read back; Lustre takes it. `None`: it is none of its values.
    pub(super) fn normal(self, text: &str) -> Option<String> {
        let within = |least, most, number: i64| (least..=most).contains(&number).then(|| number.to_string());
        match self {
            Self::ZeroOr(..) if text == "0" => Some(text.to_owned()),
            Self::Number(least, most) | Self::ZeroOr(least, most) => within(least, most, number(text)?),
            Self::Even => within(0, i32::MAX.into(), number(text)? & !1),
            // As `kstrtobool` has them.
            Self::Switch => match text.to_lowercase().as_str() {
                "1" | "on" | "y" | "yes" | "true" => Some("1".to_owned()),
                "0" | "off" | "n" | "no" | "false" => Some("0".to_owned()),
                _ => None,
            },
            Self::Mebibytes(least, most) => {
                within(least, most, size(text, MIB).filter(|bytes| bytes % MIB == 0)? / MIB)
            }
            // The default is the largest number of 64 bits, which must come back as it is.
            Self::Bytes => size(text, 1)
                .and_then(|bytes| u64::try_from(bytes).ok())
                .or_else(|| text.parse().ok())
                .map(|bytes| bytes.to_string()),
            // A small number counts pages, a large one bytes (`max_rpc_store` in `lustre/obdclass/lprocfs_status.c`).
            Self::Pages => within(
                16,
                MOST_PAGES,
                number(text).filter(|pages| *pages <= MOST_PAGES).or_else(|| Some(size(text, 1)? / PAGE))?,
            ),
            Self::Percent => within(0, 100, number(text.strip_suffix('%').unwrap_or(text))?),
            Self::HsmControl => match text {
                "enabled" | "disabled" => Some(text.to_owned()),
                "shutdown" | "stopped" => Some("shutdown".to_owned()),
                _ => None,
            },
            Self::Quota if text == "none" => Some(text.to_owned()),
            Self::Quota => {
                let letters: String = "ugp".chars().filter(|letter| text.contains(*letter)).collect();
                (!text.is_empty() && letters.len() == text.len()).then_some(letters)
            }
            Self::Ids => {
                let id = |text| within(0, u32::MAX.into(), number(text)?);
                text.split_once(':').and_then(|(user, group)| Some(format!("{}:{}", id(user)?, id(group)?)))
            }
            Self::Text(most) => (text.len() <= most).then(|| text.to_owned()),
        }
    }
}

/// A decimal number. One with a leading zero is none: the kernel reads it as octal in some places.
fn number(text: &str) -> Option<i64> {
    text.parse().ok().filter(|number: &i64| number.to_string() == text)
}

/// In bytes. Suffixes are powers of two, with or without `B` or `iB` (`sysfs_memparse` in `lustre/obdclass/lprocfs_status.c`).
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

/// Whether two values are the same; `None` where that cannot be told. Of a parameter that is not in the catalog only two numbers or
/// two words are compared, since `4M`, `on` or `+NRA` may read back as anything.
pub(super) fn same(kind: Option<Kind>, one: &str, other: &str) -> Option<bool> {
    let is_word = |text: &str| text.chars().all(|c| c.is_ascii_lowercase() || "_/".contains(c));
    match kind.map(|kind| (kind.normal(one), kind.normal(other))) {
        _ if one == other => Some(true),
        Some((Some(one), Some(other))) => Some(one == other),
        _ => (number(one).and(number(other)).is_some() || (is_word(one) && is_word(other))).then_some(false),
    }
}

/// Whether a text can be the value of anything.
///
/// # Errors
/// Says why not.
pub(super) fn check(value: &str) -> Result<(), String> {
    if value.trim().is_empty() {
        // To the MGS that means "delete" (`mgs_set_param` in `lustre/mgs/mgs_llog.c`).
        Err("the value is empty; `param unset` removes a setting".to_owned())
    } else if value.len() > LONGEST {
        Err(format!("the value is longer than {LONGEST} bytes"))
    } else if value.contains(|c: char| c.is_control() || c == '\'') {
        // Each node passes it to `lctl` between apostrophes (`lustre/conf/99-lustre.rules`).
        Err("a value holds neither apostrophes nor control characters".to_owned())
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Kind::*;
    use super::*;

    #[test]
    fn values_have_one_spelling_or_none() {
        for (kind, typed, expected) in [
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
            assert_eq!(kind.normal(typed).unwrap_or_default(), expected, "{kind:?} {typed}");
        }
    }

    #[test]
    fn what_may_read_back_otherwise_is_not_called_different() {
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
