//! Tests of the line parser for `hsm/active_requests` and `hsm/actions`.

use super::*;

pub(crate) const ACTIVE: &str = "fid=[0x200005223:0x1cce:0x0] dfid=[0x200005223:0x1ccf:0x0] \
                                 compound/cookie=0x0/0x617d23ef action=ARCHIVE archive#=1 flags=0x0 \
                                 extent=0x0-0xffffffffffffffff gid=0x0 data=[] canceled=0 \
                                 uuid=3185ca0b-2d34-47f6-b156-d6f9ee127a08 done=0";
pub(crate) const LOGGED: &str = "lrh=[type=10680000 len=144 idx=1/7] fid=[0x200000402:0xc:0x0] \
        dfid=[0x200000402:0xc:0x0] compound/cookie=0x0/0x6b00d4c3 action=ARCHIVE archive#=1 flags=0x0 \
        extent=0x0-0xffffffffffffffff gid=0x0 datalen=7 status=WAITING data=[7461673D66]";

fn record(line: &str) -> Record {
    match parse_line(line.as_bytes()) {
        Ok(Line::Record(record)) => *record,
        other => panic!("{line}: {other:?}"),
    }
}

#[test]
fn all_fields_of_an_active_request_are_parsed() {
    let got = record(ACTIVE);
    let item = ActionItem {
        dfid: Fid::new(0x2_0000_5223, 0x1ccf, 0),
        ..ActionItem::new(Action::Archive, Fid::new(0x2_0000_5223, 0x1cce, 0), 0x617d_23ef, 1)
    };
    assert_eq!(got.item, item);
    assert_eq!(got.data, Data::Whole);
    let uuid = "3185ca0b-2d34-47f6-b156-d6f9ee127a08".into();
    assert_eq!(got.state, State::Active { canceled: false, uuid, done: 0 });
}

#[test]
fn values_are_read_as_lustre_prints_them() {
    type Check = fn(&Record) -> bool;
    let cases: [(&str, &str, Check); 15] = [
        ("flags=0x0", "flags=0x4", |r| r.item.flags == 4),
        ("flags=0x0", "flags=0", |r| r.item.flags == 0),
        ("gid=0x0", "gid=0xffffffffffffffff", |r| r.item.gid == u64::MAX),
        ("archive#=1", "archive#=0", |r| r.item.archive_id == 0),
        ("archive#=1", "archive#=1024", |r| r.item.archive_id == 1024),
        ("extent=0x0-", "extent=0x1000-", |r| r.item.extent_offset == 4096),
        ("extent=0x0-0xffffffffffffffff", "extent=0-0", |r| r.item.extent_length == 0),
        ("0x0/0x617d23ef", "0/0xffffffff617d23ef", |r| r.item.cookie == 0xffff_ffff_617d_23ef),
        ("action=ARCHIVE", "action=CANCEL", |r| r.item.action == Action::Cancel),
        ("action=ARCHIVE", "action=REMOVE", |r| r.item.action == Action::Remove),
        (":0x1cce:0x0]", ":0x80000001:0]", |r| r.item.fid == Fid::new(0x2_0000_5223, 0x8000_0001, 0)),
        ("canceled=0", "canceled=1", |r| matches!(r.state, State::Active { canceled: true, .. })),
        ("done=0", "done=13631488", |r| matches!(r.state, State::Active { done: 13_631_488, .. })),
        ("data=[]", "data=[6D647431]", |r| *r.item.data == *b"mdt1" && r.data == Data::Whole),
        ("data=[]", "data=[00ff]", |r| *r.item.data == [0, 255] && r.data == Data::Whole),
    ];
    for (from, to, check) in cases {
        assert!(ACTIVE.contains(from), "{from}");
        let got = record(&ACTIVE.replace(from, to));
        assert!(check(&got), "{to}: {got:?}");
    }
}

/// The C coordinatool 0.4 assumes that the five printed bytes are complete and pads them with zeros, so
/// `tag=foo` becomes `tag=f\0\0\0`.
#[test]
fn possibly_truncated_data_is_marked() {
    let cases = [
        (ACTIVE.replace("data=[]", "data=[6461207461]"), &b"da ta"[..], Data::MaybeCut),
        (ACTIVE.replace("data=[]", "data=[64612074]"), b"da t", Data::Whole),
        (ACTIVE.replace("data=[]", "data=[646120746161]"), b"da taa", Data::Whole),
        (LOGGED.to_owned(), b"tag=f", Data::CutFrom(7)),
        (LOGGED.replace("datalen=7", "datalen=5"), b"tag=f", Data::Whole),
        (LOGGED.replace("datalen=7", "datalen=0").replace("7461673D66", ""), b"", Data::Whole),
    ];
    for (line, data, cut) in cases {
        let got = record(&line);
        assert_eq!((&*got.item.data, got.data), (data, cut), "{line}");
    }
}

#[test]
fn every_status_of_the_log_is_known() {
    for (name, status) in LogStatus::NAMES {
        let line = LOGGED.replace("status=WAITING", &format!("status={name}"));
        assert_eq!(record(&line).state, State::Logged(status));
        assert_eq!(status.to_string(), name);
    }
}

/// The C coordinatool 0.4 rejects the whole input if it has a blank line, or if the header shares a line with
/// the only record, as `lctl get_param` prints it (`Keyword fid=[ not found in
/// "mdt.x.hsm.active_requests=fid=[...`).
#[test]
fn headers_blank_lines_and_line_terminators_are_ignored() {
    let want = record(ACTIVE);
    for line in [
        format!("{ACTIVE}\n"),
        format!("{ACTIVE}\r\n"),
        format!("  {ACTIVE}  "),
        format!("mdt.testfs0-MDT0001.hsm.active_requests={ACTIVE}"),
        format!("mdt.testfs0-MDT0001.hsm.active_requests= {ACTIVE}\r\n"),
        ACTIVE.replace(" gid", "\t gid"),
    ] {
        assert_eq!(record(&line), want, "{line}");
    }
    for line in ["", "\n", " \r\n", "mdt.testfs0-MDT0000.hsm.active_requests=\n", "mdt.x.hsm.actions="] {
        assert_eq!(parse_line(line.as_bytes()), Ok(Line::Empty), "{line:?}");
    }
}

#[test]
fn errors_name_the_field() {
    let cases = [
        ("garbage".to_owned(), "expected `key=value` fields, found `garbage`"),
        (
            "a=b".to_owned(),
            "`fid=` is missing: the line was cut off, or wrapped by an editor or a mail program",
        ),
        (
            ACTIVE.replace(" done=0", ""),
            "`done=` is missing: the line was cut off, or wrapped by an editor or a mail program",
        ),
        (ACTIVE.replace(" action=ARCHIVE", ""), "`action=` is missing"),
        (ACTIVE.replace(" canceled=0", ""), "`canceled=` is missing"),
        (ACTIVE.replace(" dfid=[0x200005223:0x1ccf:0x0]", ""), "`dfid=` is missing"),
        (ACTIVE.replace("compound/cookie=0x0/0x617d23ef ", ""), "`compound/cookie=` is missing"),
        (ACTIVE.replace("data=[] ", ""), "`data=` is missing"),
        (ACTIVE.replace("archive#=1", ""), "`archive#=` is missing"),
        (ACTIVE.replace("gid=0x0", ""), "`gid=` is missing"),
        (ACTIVE.replace("flags=0x0", ""), "`flags=` is missing"),
        (ACTIVE.replace("extent=0x0-0xffffffffffffffff", ""), "`extent=` is missing"),
        (
            ACTIVE.replace("action=ARCHIVE", "action=NOOP"),
            "`action=NOOP`: expected ARCHIVE, RESTORE, REMOVE or CANCEL",
        ),
        (ACTIVE.replace("gid=0x0", "gid=7"), "`gid=7`: expected a number such as 0x0"),
        (
            ACTIVE.replace("0x0/0x617d23ef", "0x617d23ef"),
            "`compound/cookie=0x617d23ef`: expected two numbers such as 0x0/0x617d23ef",
        ),
        (
            ACTIVE.replace("0x617d23ef", "0x1617d23ef617d23ef"),
            "`compound/cookie=0x0/0x1617d23ef617d23ef`: expected two numbers such as 0x0/0x617d23ef",
        ),
        (ACTIVE.replace("archive#=1", "archive#=-1"), "`archive#=-1`: expected a decimal number"),
        (ACTIVE.replace("archive#=1", "archive#=+1"), "`archive#=+1`: expected a decimal number"),
        (ACTIVE.replace("canceled=0", "canceled="), "`canceled=`: expected a decimal number"),
        (ACTIVE.replace("data=[]", "data=[7]"), "`data=7`: expected hexadecimal digits in brackets"),
        (ACTIVE.replace("data=[]", "data=[7g]"), "`data=7g`: expected hexadecimal digits in brackets"),
        (
            ACTIVE.replace("data=[]", "data=[\u{e9}]"),
            "`data=\u{e9}`: expected hexadecimal digits in brackets",
        ),
        (ACTIVE.replace("data=[]", "data=[74"), "`data=[74`: expected hexadecimal digits in brackets"),
        (
            ACTIVE.replace("fid=[0x200005223:0x1cce:0x0] d", "fid=[0x200005223:0x1cce] d"),
            "`fid=0x200005223:0x1cce`: expected a FID such as [0x200000402:0x1:0x0]",
        ),
        // Output of two processes, interleaved in one pipe.
        (format!("{ACTIVE}{ACTIVE}"), "`dfid=` appears twice"),
        (format!("{ACTIVE} {ACTIVE}"), "`fid=` appears twice"),
        (LOGGED.replace("status=WAITING ", ""), "`status=` is missing"),
        (
            LOGGED.replace("WAITING", "PAUSED"),
            "`status=PAUSED`: expected WAITING, STARTED, FAILED, CANCELED or SUCCEED",
        ),
        (LOGGED.replace("datalen=7", "datalen=4"), "`datalen=4`, but the line contains 5 bytes of data"),
        (LOGGED.replace("datalen=7", "datalen=x"), "`datalen=x`: expected a decimal number"),
    ];
    for (line, want) in cases {
        match parse_line(line.as_bytes()) {
            Err(error) => assert_eq!(error.to_string(), want, "{line}"),
            Ok(got) => panic!("{line}: {got:?}"),
        }
    }
    assert_eq!(parse_line(b"fid=\xff"), Err(LineError::NotText));
    let long = format!("fid=[{}", "x".repeat(4000));
    let line = ACTIVE.replace("fid=[0x200005223:0x1cce:0x0]", &long).replace(" d", " ");
    assert!(parse_line(line.as_bytes()).unwrap_err().to_string().len() < 200);
}

/// A truncated line must give an error, unless only text before the record is missing. Accepting a line that
/// ends before `canceled=1` would revive a request that a user has cancelled.
#[test]
fn truncated_lines_never_yield_a_different_request() {
    for whole in [ACTIVE, LOGGED] {
        let want = record(whole).item;
        for length in 1..whole.len() {
            let got = parse_line(&whole.as_bytes()[..length]);
            assert!(got.is_err(), "{}: {got:?}", &whole[..length]);
            // Also try the line without its first bytes, as after a partial read.
            if let Ok(Line::Record(got)) = parse_line(&whole.as_bytes()[length..]) {
                assert_eq!(got.item, want, "{}", &whole[length..]);
            }
        }
    }
}

/// Returns the action, state and data completeness of each record in a captured listing.
fn summarize(text: &str) -> Vec<(Action, String, Data)> {
    let mut seen = Vec::new();
    for line in text.lines() {
        match parse_line(line.as_bytes()) {
            Ok(Line::Empty) => {}
            Ok(Line::Record(record)) => {
                let state = match record.state {
                    State::Active { canceled, .. } => format!("canceled={}", u8::from(canceled)),
                    State::Logged(status) => status.to_string(),
                };
                seen.push((record.item.action, state, record.data));
            }
            Err(error) => panic!("{line}: {error}"),
        }
    }
    seen
}

#[test]
fn listings_of_a_real_lustre_are_parsed() {
    macro_rules! real {
        ($name:literal) => {
            (include_str!(concat!("../../../../tests/data/lustre/", $name, ".txt")))
        };
    }
    let files = [
        (real!("running_t0.active_requests"), 1, 0),
        (real!("running_t5.active_requests"), 3, 2),
        (real!("after_cont.active_requests"), 1, 0),
        (real!("canceled.active_requests"), 7, 3),
        (real!("queued_no_copytool_after_cancel_a3.actions"), 15, 2),
        (real!("running_after_cancel_a2_t6.actions"), 16, 2),
        (real!("sent_to_stopped_after_cancel_s2.actions"), 20, 5),
        (real!("after_cont.actions"), 20, 5),
        (real!("canceled.actions"), 12, 3),
        (real!("restores-2.15.active_requests"), 2, 2),
        (real!("restores-2.15.actions"), 4, 3),
    ];
    for (index, (text, records, cut)) in files.into_iter().enumerate() {
        let seen = summarize(text);
        let is_cut = seen.iter().filter(|(_, _, data)| *data != Data::Whole).count();
        assert_eq!((seen.len(), is_cut), (records, cut), "file {index}: {seen:?}");
    }
    let canceled = summarize(real!("canceled.active_requests"));
    assert_eq!(canceled.iter().filter(|(_, state, _)| state == "canceled=1").count(), 1);
    let restore = real!("after_cont.active_requests").lines().next().map(record).unwrap();
    assert_eq!(restore.item.fid, Fid::new(0x2_0000_0402, 0xc, 0));
    assert_eq!(restore.item.dfid, Fid::new(0x2_0000_0402, 0x16, 0));
}

proptest::proptest! {
    #[test]
    fn no_input_causes_a_panic(
        bytes in proptest::collection::vec(proptest::prelude::any::<u8>(), 0..200),
        at in 0..300usize,
        cut in 0..20usize,
    ) {
        let _ = parse_line(&bytes);
        for whole in [ACTIVE, LOGGED] {
            let mut line = whole.as_bytes().to_vec();
            let at = at.min(line.len());
            let end = (at + cut).min(line.len());
            line.splice(at..end, bytes.iter().copied());
            let _ = parse_line(&line);
            let text: String = bytes.iter().map(|byte| char::from(*byte)).collect();
            let _ = parse_line(format!("{}{text}{}", &whole[..at], &whole[end..]).as_bytes());
        }
    }
}
