//! Parses the `limit_*` keys, which limit running requests: `limit_mover ID max=N bytes=SIZE rate=N/s`.

use std::time::Duration;

use coordinatool_base::config::parse_number;
use coordinatool_base::size;
use coordinatool_hsm_core::config::{Limit, Limits, Rate};

use super::{ValueError, movers};

/// Maximum number of limits per key.
const MAX_LIMITS_PER_KEY: usize = 10_000;

/// Parses `N/s`, `N/min` or `N/h`.
fn rate(text: &str) -> Result<Rate, ValueError> {
    let (count, seconds) = match text.split_once('/') {
        Some((count, "s")) => (count, 1),
        Some((count, "min")) => (count, 60),
        Some((count, "h")) => (count, 3600),
        _ => return Err(ValueError::NotARate(text.to_owned())),
    };
    let count = parse_number(count, 1, 1_000_000)
        .map_err(|source| ValueError::InvalidRateCount { rate: text.to_owned(), source })?;
    Ok(Rate { count: count as u32, per: Duration::from_secs(seconds) })
}

/// Parses the `max=`, `bytes=` and `rate=` words of a line.
fn limit<'a>(words: impl Iterator<Item = &'a str>) -> Result<Limit, ValueError> {
    let mut limit = Limit::default();
    for word in words {
        let (name, value) = word.split_once('=').ok_or_else(|| ValueError::UnknownLimit(word.to_owned()))?;
        let was_given = match name {
            "max" => limit.max.replace(parse_number(value, 0, u64::from(u32::MAX))? as u32).is_some(),
            "bytes" => limit.bytes.replace(size::parse(value)?).is_some(),
            "rate" => limit.rate.replace(rate(value)?).is_some(),
            _ => return Err(ValueError::UnknownLimit(word.to_owned())),
        };
        if was_given {
            return Err(ValueError::GivenTwice(name.to_owned()));
        }
    }
    if limit == Limit::default() {
        return Err(ValueError::NoLimit);
    }
    Ok(limit)
}

fn check_limit_count(lines: usize) -> Result<(), ValueError> {
    if lines < MAX_LIMITS_PER_KEY { Ok(()) } else { Err(ValueError::TooManyLimits(MAX_LIMITS_PER_KEY)) }
}

/// Parses `limit_mover ID ...` and adds it to `limits`.
pub(crate) fn add_mover_limit(value: &str, limits: &mut Limits) -> Result<(), ValueError> {
    let mut words = value.split_whitespace();
    let id = words.next().ok_or(ValueError::Empty)?;
    let limit = limit(words)?;
    for id in movers::names(id)? {
        if limits.movers.iter().any(|(other, _)| *other == id) {
            return Err(ValueError::MoverHasLimit(id));
        }
        check_limit_count(limits.movers.len())?;
        limits.movers.push((id, limit));
    }
    Ok(())
}

/// Parses `limit_hint NAME=VALUE ...` and adds it to `limits`.
pub(crate) fn add_hint_limit(line: &str, limits: &mut Limits) -> Result<(), ValueError> {
    let mut words = line.split_whitespace();
    let hint = words.next().ok_or(ValueError::Empty)?;
    let (name, value) = hint.split_once('=').unwrap_or_default();
    if name.is_empty() || value.is_empty() || hint.contains(',') {
        let expected = "NAME=VALUE, or NAME=* to limit each value separately";
        return Err(ValueError::NotAHint { value: hint.to_owned(), expected });
    }
    let limit = limit(words)?;

    let prefix = format!("{name}=");
    let value = if value == "*" { None } else { Some(value.to_owned()) };
    if limits
        .hints
        .iter()
        .any(|(other_prefix, other_value, _)| *other_prefix == prefix && *other_value == value)
    {
        return Err(ValueError::HintHasLimit(hint.to_owned()));
    }
    check_limit_count(limits.hints.len())?;
    limits.hints.push((prefix, value, limit));
    Ok(())
}

/// Parses `limit_user UID ...` and adds it to `limits`.
pub(crate) fn add_user_limit(line: &str, limits: &mut Limits) -> Result<(), ValueError> {
    const ADVICE: &str = "expected a numeric user id, or * to limit each user separately";
    let mut words = line.split_whitespace();
    let user = words.next().ok_or(ValueError::Empty)?;
    let uid = if user == "*" {
        None
    } else {
        Some(
            parse_number(user, 0, u64::from(u32::MAX))
                .map_err(|error| ValueError::with_advice(error, ADVICE))? as u32,
        )
    };
    let limit = limit(words)?;

    if limits.users.iter().any(|(other, _)| *other == uid) {
        return Err(ValueError::UserHasLimit(user.to_owned()));
    }
    check_limit_count(limits.users.len())?;
    limits.users.push((uid, limit));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::released::{limit_hint as hint, limit_mover as mover, limit_user as user};

    #[test]
    fn limits_are_read() {
        let per = |count, seconds| Some(Rate { count, per: Duration::from_secs(seconds) });
        let none = Limit::default();
        let cases = [
            ("m0 max=3", Limit { max: Some(3), ..none }),
            ("m0 max=0", Limit { max: Some(0), ..none }),
            ("m0 bytes=5", Limit { bytes: Some(5), ..none }),
            ("m0  bytes=2T rate=10/s", Limit { bytes: Some(2 << 40), rate: per(10, 1), ..none }),
            ("* rate=3/min max=4", Limit { max: Some(4), rate: per(3, 60), bytes: None }),
            ("m0 bytes=1.5GiB", Limit { bytes: Some(3 << 29), ..none }),
            ("m0 rate=1/h", Limit { rate: per(1, 3600), ..none }),
        ];
        for (line, want) in cases {
            let mut limits = Limits::default();
            mover(line, &mut limits).unwrap();
            assert_eq!(limits.movers, [(line[..2].trim().to_owned(), want)], "{line}");
        }
        let mut limits = Limits::default();
        hint("project=a max=1", &mut limits).unwrap();
        hint("project=* max=2", &mut limits).unwrap();
        user("1000 max=3", &mut limits).unwrap();
        user("* max=4", &mut limits).unwrap();
        let max = |max| Limit { max: Some(max), ..none };
        let hints =
            [("project=".to_owned(), Some("a".to_owned()), max(1)), ("project=".to_owned(), None, max(2))];
        assert_eq!(limits.hints, hints);
        assert_eq!(limits.users, [(Some(1000), max(3)), (None, max(4))]);
    }

    #[test]
    fn invalid_limits_are_explained() {
        type Read = fn(&str, &mut Limits) -> Result<(), String>;
        let cases: [(Read, &str, &str); 16] = [
            (mover, "", "empty"),
            (mover, "m0", "the limit is missing from this line"),
            (mover, "m0 3", "unknown limit `3`"),
            (mover, "m0 most=3", "unknown limit `most=3`"),
            (mover, "m0 max=-1", "-1"),
            (mover, "m0 max=1 max=2", "twice"),
            (mover, "m0 bytes=1X", "1X"),
            (mover, "m0 bytes=K", "not a size"),
            (mover, "m0 bytes=99999999999T", "not a size"),
            (mover, "m0 rate=5", "not a rate"),
            (mover, "m0 rate=0/s", "not a rate"),
            (mover, "m0 rate=5/day", "not a rate"),
            (hint, "project max=1", "NAME=VALUE"),
            (hint, "project= max=1", "NAME=VALUE"),
            (hint, "a=b,c=d max=1", "NAME=VALUE"),
            (user, "root max=1", "numeric user id"),
        ];
        for (read, line, want) in cases {
            let error = read(line, &mut Limits::default()).unwrap_err();
            assert!(error.contains(want), "{line}: {error}");
        }
        for (read, line) in [(mover as Read, "m0 max=1"), (hint, "a=b max=1"), (user, "7 max=1")] {
            let mut limits = Limits::default();
            read(line, &mut limits).unwrap();
            assert!(read(line, &mut limits).unwrap_err().contains("already"), "{line}");
        }
    }
}
