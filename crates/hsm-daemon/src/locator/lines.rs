//! The line and JSON formats of locator queries and responses.

use std::collections::BTreeMap;
use std::str::FromStr;

use coordinatool_hsm_core::{Located, Location};
use lustreapi_sys::Fid;
use serde::{Deserialize, Serialize};

/// A locator query for one request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LocateQuery {
    #[serde(serialize_with = "fid_text")]
    pub fid: Fid,
    /// `RESTORE` or `REMOVE`.
    pub action: &'static str,
    pub archive_id: u32,
    /// The least loaded mover.
    pub focus: Option<String>,
    /// The object's id in the archive back end, if the file's extended attribute provides one.
    pub oid: Option<String>,
    /// The request's data field.
    pub data: String,
}

fn fid_text<S: serde::Serializer>(fid: &Fid, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(fid)
}

/// Locations by file. Files for which the locator returned nothing are missing.
pub type Locations = BTreeMap<Fid, Located>;

/// Formats one line `FID ACTION ARCHIVE FOCUS OID` per query, with `-` for unknown values. The OID extends to
/// the end of the line.
pub fn write(queries: &[LocateQuery]) -> String {
    fn or_dash(text: &Option<String>, is_bad: fn(char) -> bool) -> &str {
        text.as_deref().filter(|text| !text.is_empty() && !text.contains(is_bad)).unwrap_or("-")
    }
    let line = |query: &LocateQuery| {
        let LocateQuery { fid, action, archive_id, .. } = query;
        let focus = or_dash(&query.focus, char::is_whitespace);
        let oid = or_dash(&query.oid, |c| matches!(c, '\n' | '\r' | '\0'));
        format!("{fid} {action} {archive_id} {focus} {oid}\n")
    };
    queries.iter().map(line).collect()
}

/// Why a line of a locator's response is ignored.
#[derive(Debug, thiserror::Error)]
enum LineError {
    #[error("the line does not start with a FID")]
    NoFid,
    #[error("`{0}` is not a valid position; expected a non-negative integer")]
    InvalidPosition(String),
    #[error("the line has more than the four fields FID TAPE HOST POSITION")]
    TooManyFields,
}

/// Parses lines of `FID [TAPE [HOST [POSITION]]]`, with `-` for unknown values. Also returns an error message
/// for each invalid line.
pub fn read(text: &str) -> (Locations, Vec<String>) {
    let mut locations = Locations::new();
    let mut errors = Vec::new();
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        match read_line(line) {
            Ok((fid, location)) => drop(locations.insert(fid, Located::At(location))),
            Err(error) => errors.push(format!("`{line}`: {error}")),
        }
    }
    (locations, errors)
}

fn read_line(line: &str) -> Result<(Fid, Location), LineError> {
    let mut words = line.split_whitespace();
    let fid = Fid::from_str(words.next().unwrap_or_default()).map_err(|_| LineError::NoFid)?;

    let mut fields = words.map(|word| if word == "-" { None } else { Some(word.to_owned()) });
    let tape = fields.next().flatten();
    let host = fields.next().flatten();
    let position = match fields.next().flatten() {
        Some(text) => Some(text.parse().map_err(|_| LineError::InvalidPosition(text))?),
        None => None,
    };

    if fields.next().is_some() {
        return Err(LineError::TooManyFields);
    }
    Ok((fid, Location { tape, host, position }))
}

#[derive(Serialize)]
struct Body<'a> {
    requests: &'a [LocateQuery],
}

#[derive(Deserialize)]
struct Reply {
    locations: Vec<Place>,
}

#[derive(Deserialize)]
struct Place {
    fid: String,
    tape: Option<String>,
    host: Option<String>,
    position: Option<u64>,
}

/// Formats the queries as `{"requests": [...]}`.
pub fn write_json(queries: &[LocateQuery]) -> Result<Vec<u8>, serde_json::Error> {
    serde_json::to_vec(&Body { requests: queries })
}

/// Parses `{"locations": [{"fid": ..., "tape": ..., "host": ..., "position": ...}]}`. Also returns an error
/// message for each invalid FID.
pub fn read_json(bytes: &[u8]) -> Result<(Locations, Vec<String>), serde_json::Error> {
    let reply: Reply = serde_json::from_slice(bytes)?;

    let mut locations = Locations::new();
    let mut errors = Vec::new();
    for Place { fid, tape, host, position } in reply.locations {
        match Fid::from_str(&fid) {
            Ok(fid) => drop(locations.insert(fid, Located::At(Location { tape, host, position }))),
            Err(_) => errors.push(format!("`{fid}` is not a FID")),
        }
    }
    Ok((locations, errors))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(oid: u32, name: Option<&str>) -> LocateQuery {
        LocateQuery {
            fid: Fid::new(0x2_0000_0401, oid, 0),
            action: "RESTORE",
            archive_id: 1,
            focus: Some("mover0".into()),
            oid: name.map(str::to_owned),
            data: "tag=a".into(),
        }
    }

    fn at(tape: Option<&str>, host: Option<&str>, position: Option<u64>) -> Located {
        Located::At(Location { tape: tape.map(str::to_owned), host: host.map(str::to_owned), position })
    }

    #[test]
    fn questions_are_lines() {
        let queries = [query(1, Some("an oid")), query(2, None), query(3, Some("a\nb"))];
        let want = "[0x200000401:0x1:0x0] RESTORE 1 mover0 an oid\n\
                    [0x200000401:0x2:0x0] RESTORE 1 mover0 -\n\
                    [0x200000401:0x3:0x0] RESTORE 1 mover0 -\n";
        assert_eq!(write(&queries), want);
    }

    #[test]
    fn short_responses_are_accepted_and_invalid_ones_reported() {
        let text = "[0x200000401:0x1:0x0] T1 mover1 17\n0x200000401:0x2:0x0 - mover2\n\n\
                    [0x200000401:0x3:0x0]\nnonsense T1\n[0x200000401:0x4:0x0] T1 - -1\n\
                    [0x200000401:0x5:0x0] a b 1 d\n";
        let (answers, bad) = read(text);
        let fid = |oid| Fid::new(0x2_0000_0401, oid, 0);
        assert_eq!(answers.len(), 3);
        assert_eq!(answers[&fid(1)], at(Some("T1"), Some("mover1"), Some(17)));
        assert_eq!(answers[&fid(2)], at(None, Some("mover2"), None));
        assert_eq!(answers[&fid(3)], at(None, None, None));
        assert_eq!(bad.len(), 3);
        assert!(
            bad[0].contains("FID") && bad[1].contains("position") && bad[2].contains("more than"),
            "{bad:?}"
        );
    }

    #[test]
    fn json_goes_both_ways() {
        let text = String::from_utf8(write_json(&[query(1, Some("o"))]).unwrap()).unwrap();
        let want = r#"{"requests":[{"fid":"[0x200000401:0x1:0x0]","action":"RESTORE","archive_id":1,"focus":"mover0","oid":"o","data":"tag=a"}]}"#;
        assert_eq!(text, want);
        let reply = br#"{"locations": [{"fid": "0x200000401:0x1:0x0", "tape": "T", "position": 3}, {"fid": "x"}], "more": 1}"#;
        let (answers, bad) = read_json(reply).unwrap();
        assert_eq!(answers.into_values().collect::<Vec<_>>(), [at(Some("T"), None, Some(3))]);
        assert_eq!(bad.len(), 1);
        assert!(read_json(b"[]").is_err());
    }
}
