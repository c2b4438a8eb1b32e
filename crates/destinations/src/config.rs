//! Interprets the `destination` and `old_destination` lines of coordinatool.conf.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_base::config::{NumberError, Setting, parse_number};

use crate::locations::{ArchiveLocation, InvalidLocations, OldLocation, is_same_location, is_url};

/// The protocol and liblustreapi store an archive id in an `int`.
pub const MAX_ARCHIVE_ID: u32 = i32::MAX as u32;

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// `place` is the file and the line.
    #[error("{place}: destination: {source}")]
    Line { place: String, source: InvalidLine },
    #[error("{place}: old_destination: {source}")]
    OldLine { place: String, source: InvalidLine },
    #[error(
        "{place}: `old_destination` names a place to which new copies are also written; choose another \
         directory or prefix for the new copies"
    )]
    OldIsCurrent { place: String },
    #[error(
        "archive {id} has no destination; add `destination {id} DIRECTORY` to coordinatool.conf, or use \
         --hsm-root"
    )]
    NoDestination { id: u32 },
}

#[derive(Debug, thiserror::Error)]
pub enum InvalidLine {
    #[error("expected an archive id, and an absolute path or an s3:// URL without quotes")]
    Syntax,
    #[error(transparent)]
    ArchiveId(#[from] NumberError),
    #[error(transparent)]
    Locations(#[from] InvalidLocations),
}

/// Returns the archives with the `wanted` ids, or all if `wanted` is empty.
pub fn configured_archives(
    lines: &[Setting],
    wanted: &BTreeSet<u32>,
) -> Result<Vec<ArchiveLocation>, ConfigError> {
    let mut archives = BTreeMap::new();
    for Setting { place, value } in lines {
        add_line(&mut archives, value)
            .map_err(|source| ConfigError::Line { place: place.clone(), source })?;
    }

    if let Some(&id) = wanted.iter().find(|id| !archives.contains_key(id)) {
        return Err(ConfigError::NoDestination { id });
    }
    if archives.is_empty() {
        // The message uses Lustre's default archive id as an example.
        return Err(ConfigError::NoDestination { id: 1 });
    }

    archives.retain(|id, _| wanted.is_empty() || wanted.contains(id));
    Ok(archives.into_values().collect())
}

/// Interprets the `old_destination` lines. None of them may be a destination of `archives`.
pub fn configured_old_locations(
    lines: &[Setting],
    archives: &[ArchiveLocation],
) -> Result<Vec<OldLocation>, ConfigError> {
    let mut old = Vec::new();
    for Setting { place, value } in lines {
        let (id, location) =
            parse_line(value).map_err(|source| ConfigError::OldLine { place: place.clone(), source })?;
        if archives.iter().flat_map(ArchiveLocation::all).any(|own| is_same_location(own, location)) {
            return Err(ConfigError::OldIsCurrent { place: place.clone() });
        }
        old.push(OldLocation { id, location: location.to_owned() });
    }
    Ok(old)
}

/// Parses `ID LOCATION`.
fn parse_line(value: &str) -> Result<(u32, &str), InvalidLine> {
    let (id, location) = value.split_once([' ', '\t']).unwrap_or((value, ""));
    let location = location.trim();
    if !location.starts_with('/') && !is_url(location) {
        return Err(InvalidLine::Syntax);
    }
    Ok((parse_number(id, 1, MAX_ARCHIVE_ID.into())? as u32, location))
}

/// A second line with the same id gives that archive its second destination.
fn add_line(archives: &mut BTreeMap<u32, ArchiveLocation>, value: &str) -> Result<(), InvalidLine> {
    let (id, location) = parse_line(value)?;
    let earlier = archives.get(&id).into_iter().flat_map(ArchiveLocation::all);
    let locations: Vec<String> = earlier.chain([location]).map(str::to_owned).collect();
    archives.insert(id, ArchiveLocation::new(vec![id], &locations)?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configured(text: &str, wanted: &[u32]) -> Result<Vec<ArchiveLocation>, ConfigError> {
        let setting =
            |(value, line): (&str, u32)| Setting { place: format!("conf:{line}"), value: value.into() };
        let lines: Vec<_> = text.lines().zip(1..).map(setting).collect();
        configured_archives(&lines, &wanted.iter().copied().collect())
    }

    #[test]
    fn lines_of_one_id_form_one_archive() {
        let second = Some("s3://b/c".into());
        let expected = ArchiveLocation { ids: vec![1], first: "/a b".into(), second };
        assert_eq!(configured("1 /a b\n2 /c\n1\ts3://b/c", &[1]).unwrap(), [expected]);
    }

    #[test]
    fn errors_name_the_line() {
        for (text, expected) in [
            ("/a", "conf:1"),
            ("0 /a", "conf:1"),
            ("1 relative", "conf:1"),
            ("1 /a\n1 /a/", "conf:2"),
            ("1 /\n1 /..", "conf:2"),
            ("1 /a\n1 /b\n1 /c", "conf:3"),
        ] {
            let error = configured(text, &[1]).unwrap_err();
            assert!(
                matches!(&error, ConfigError::Line { place, .. } if place == expected),
                "{text}: {error}"
            );
        }
    }

    #[test]
    fn an_old_destination_cannot_receive_new_copies() {
        let archives = configured("1 /a", &[]).unwrap();
        let old = |value: &str| {
            configured_old_locations(&[Setting { place: "conf:1".into(), value: value.into() }], &archives)
        };
        assert_eq!(old("2 /b").unwrap(), [OldLocation { id: 2, location: "/b".into() }]);
        assert!(matches!(old("2 /a/"), Err(ConfigError::OldIsCurrent { .. })));
        assert!(matches!(old("/b"), Err(ConfigError::OldLine { .. })));
    }

    #[test]
    fn a_wanted_archive_needs_a_destination() {
        assert!(matches!(configured("2 /a", &[1]), Err(ConfigError::NoDestination { id: 1 })));
    }
}
