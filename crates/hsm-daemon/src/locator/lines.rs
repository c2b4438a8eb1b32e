//! The line and JSON formats of locator queries and responses.

use std::collections::BTreeMap;
use std::str::FromStr;

use coordinatool_hsm_core::{Located, Location};
use lustreapi_sys::Fid;
use serde::{Deserialize, Serialize};

/// A locator query for one request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Question {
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
pub type Answers = BTreeMap<Fid, Located>;

/// Formats one line `FID ACTION ARCHIVE FOCUS OID` per query, with `-` for unknown values. The OID extends to
/// the end of the line.
pub fn write(questions: &[Question]) -> String {
    fn or_dash(text: &Option<String>, is_bad: fn(char) -> bool) -> &str {
        text.as_deref().filter(|text| !text.is_empty() && !text.contains(is_bad)).unwrap_or("-")
    }
    let line = |question: &Question| {
        let Question { fid, action, archive_id, .. } = question;
        let focus = or_dash(&question.focus, char::is_whitespace);
        let oid = or_dash(&question.oid, |c| matches!(c, '\n' | '\r' | '\0'));
        format!("{fid} {action} {archive_id} {focus} {oid}\n")
    };
    questions.iter().map(line).collect()
}

/// Parses lines of `FID [TAPE [HOST [POSITION]]]`, with `-` for unknown values. Also returns an error message
/// for each invalid line.
pub fn read(text: &str) -> (Answers, Vec<String>) {
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    partition_results(lines.map(|line| read_line(line).map_err(|why| format!("`{line}`: {why}"))))
}

fn partition_results(all: impl Iterator<Item = Result<(Fid, Location), String>>) -> (Answers, Vec<String>) {
    let mut answers = Answers::new();
    let mut bad = Vec::new();
    for one in all {
        match one {
            Ok((fid, location)) => drop(answers.insert(fid, Located::At(location))),
            Err(why) => bad.push(why),
        }
    }
    (answers, bad)
}

fn read_line(line: &str) -> Result<(Fid, Location), String> {
    let mut words = line.split_whitespace();
    let fid = words.next().unwrap_or_default();
    let fid = Fid::from_str(fid).map_err(|_| "the line does not start with a FID".to_owned())?;
    let mut word = || words.next().filter(|&word| word != "-").map(str::to_owned);
    let tape = word();
    let host = word();
    let position = word();
    let position = position
        .map(|text| {
            text.parse()
                .map_err(|_| format!("`{text}` is not a valid position; expected a non-negative integer"))
        })
        .transpose()?;
    if words.next().is_some() {
        return Err("the line has more than the four fields FID TAPE HOST POSITION".to_owned());
    }
    Ok((fid, Location { tape, host, position }))
}

#[derive(Serialize)]
struct Body<'a> {
    requests: &'a [Question],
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
pub fn write_json(questions: &[Question]) -> Result<Vec<u8>, serde_json::Error> {
    serde_json::to_vec(&Body { requests: questions })
}

/// Parses `{"locations": [{"fid": ..., "tape": ..., "host": ..., "position": ...}]}`. Also returns an error
/// message for each invalid FID.
pub fn read_json(bytes: &[u8]) -> Result<(Answers, Vec<String>), serde_json::Error> {
    let reply: Reply = serde_json::from_slice(bytes)?;
    Ok(partition_results(reply.locations.into_iter().map(|Place { fid, tape, host, position }| {
        let fid = Fid::from_str(&fid).map_err(|_| format!("`{fid}` is not a FID"))?;
        Ok((fid, Location { tape, host, position }))
    })))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn question(oid: u32, name: Option<&str>) -> Question {
        Question {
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
        let questions = [question(1, Some("an oid")), question(2, None), question(3, Some("a\nb"))];
        let want = "[0x200000401:0x1:0x0] RESTORE 1 mover0 an oid\n\
                    [0x200000401:0x2:0x0] RESTORE 1 mover0 -\n\
                    [0x200000401:0x3:0x0] RESTORE 1 mover0 -\n";
        assert_eq!(write(&questions), want);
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
        let text = String::from_utf8(write_json(&[question(1, Some("o"))]).unwrap()).unwrap();
        let want = r#"{"requests":[{"fid":"[0x200000401:0x1:0x0]","action":"RESTORE","archive_id":1,"focus":"mover0","oid":"o","data":"tag=a"}]}"#;
        assert_eq!(text, want);
        let reply = br#"{"locations": [{"fid": "0x200000401:0x1:0x0", "tape": "T", "position": 3}, {"fid": "x"}], "more": 1}"#;
        let (answers, bad) = read_json(reply).unwrap();
        assert_eq!(answers.into_values().collect::<Vec<_>>(), [at(Some("T"), None, Some(3))]);
        assert_eq!(bad.len(), 1);
        assert!(read_json(b"[]").is_err());
    }
}
