//! Tests how `coordinatool-client -Q` handles each kind of input.

use std::io::{Read, Write};
use std::thread;

use crate::support::{Act, Run, Server, finish, items, reply, run, spawn};
use serde_json::{Value, json};

const LINE: &str = "fid=[0x200005223:0x1cce:0x0] dfid=[0x200005223:0x1cce:0x0] \
    compound/cookie=0x0/0x617d23ef \
    action=ARCHIVE archive#=1 flags=0x0 extent=0x0-0xffffffffffffffff gid=0x0 data=[] canceled=0 uuid=u \
    done=0";
const LOGGED: &str = "lrh=[type=10680000 len=144 idx=1/7] fid=[0x200000402:0xc:0x0] \
    dfid=[0x200000402:0xc:0x0] compound/cookie=0x0/0x6b00d4c3 action=ARCHIVE archive#=1 flags=0x0 \
    extent=0x0-0xffffffffffffffff gid=0x0 datalen=7 status=STARTED data=[7461673D66]";

fn queued(count: usize) -> String {
    format!("{{\n  \"command\": \"queue\",\n  \"enqueued\": {count}\n}}Got queue reply:\n\n")
}

/// Runs `-Q` against a server that queues everything; returns the run and the items.
fn queue(input: &[u8]) -> (Run, Vec<Value>) {
    let server = Server::counting();
    let got = run(server.port, &["-Q"], input);
    let items = server.items();
    (got, items)
}

#[test]
fn an_item_carries_every_field() {
    let (got, items) = queue(format!("{LINE}\n").as_bytes());
    assert_eq!(got, Run { code: Some(0), stdout: queued(1), stderr: String::new() });
    let fid = json!({"f_seq": 8589955619u64, "f_oid": 7374, "f_ver": 0});
    let item = json!({
        "hai_action": 20, "hai_fid": fid, "hai_dfid": fid, "hai_extent_offset": 0, "hai_extent_length": -1,
        "hai_cookie": 1635591151, "hai_gid": 0, "hal_archive_id": 1, "hal_flags": 0, "hai_data": "",
    });
    assert_eq!(items, [item]);
}

/// The C client 0.4 rejects each of these inputs, together with the rest of the batch. It reports "trailing
/// text at end of file" for a missing final newline, "Keyword fid=[ not found" for a header on the record's
/// line, and "Keyword data=[ not found" for a blank line.
#[test]
fn every_lctl_output_format_is_accepted() {
    let header = "mdt.x.hsm.active_requests=";
    for (input, count) in [
        (LINE.to_owned(), 1),
        (format!("{header}\n{LINE}\n{LINE}\n"), 2),
        (format!("{header}{LINE}\n"), 1),
        (format!("{header}{LINE}\n{header}\n{LINE}\n{header}\n"), 2),
        (format!("\n{LINE}\n\n{LINE}\n\n"), 2),
        (format!("{header}\r\n{LINE}\r\n{LINE}\r\n"), 2),
    ] {
        let (got, items) = queue(input.as_bytes());
        let want = Run { code: Some(0), stdout: queued(count), stderr: String::new() };
        assert_eq!(got, want, "{input}");
        assert_eq!(items.len(), count);
    }
}

#[test]
fn nothing_to_queue_needs_no_server() {
    for (input, notes) in [
        (String::new(), ""),
        ("mdt.x.hsm.active_requests=\n".to_owned(), ""),
        (LINE.replace("canceled=0", "canceled=1"), " WARN 1 cancelled request not queued\n"),
    ] {
        let server = Server::counting();
        let got = run(server.port, &["-Q"], input.as_bytes());
        assert_eq!(got, Run { code: Some(0), stdout: String::new(), stderr: notes.into() }, "{input}");
        assert_eq!(server.received(), [] as [Value; 0]);
    }
}

/// The C client 0.4 fails with `Unknown action CANCEL archive#=1 ...` and queues nothing.
#[test]
fn cancels_are_counted_and_not_queued() {
    let cancel = LINE.replace("action=ARCHIVE", "action=CANCEL");
    let canceled = LINE.replace("canceled=0", "canceled=1");
    let (got, items) = queue(format!("{cancel}\n{LINE}\n{canceled}\n{canceled}\n").as_bytes());
    assert_eq!((got.code, got.stdout), (Some(0), queued(1)));
    assert_eq!(got.stderr, " WARN 2 cancelled requests not queued\n WARN 1 cancel record not queued\n");
    assert_eq!(items.len(), 1);
}

/// The C client 0.4 queues nothing if one line is invalid.
#[test]
fn bad_lines_are_numbered_and_the_good_ones_queued() {
    let torn = &LINE[..LINE.len() / 2];
    let long = "x=y ".repeat(100_000);
    let input = format!("{LINE}\ngarbage\n\n{LINE}\n{torn}\n{long}\n{LINE}");
    let (got, items) = queue(input.as_bytes());
    assert_eq!((got.code, got.stdout), (Some(1), queued(3)));
    let want = "ERROR line 2: expected `key=value` fields, found `garbage`\n\
                ERROR line 5: `done=` is missing: the line was cut off, or wrapped by an editor or a mail \
                program\n\
                ERROR line 6: longer than 16384 bytes\n \
                WARN 3 invalid lines not queued\n";
    assert_eq!(got.stderr, want);
    assert_eq!(items.len(), 3);

    let (got, items) = queue("\u{0}\n".repeat(5000).as_bytes());
    assert_eq!((got.code, got.stdout.as_str(), items.len()), (Some(1), "", 0));
    assert_eq!(got.stderr.lines().count(), 101, "only the first hundred are shown");
    assert!(got.stderr.ends_with("WARN 5000 invalid lines not queued\n"));
}

/// The C client 0.4 queues `data=[6461207461]` as `da ta\0\0\0`, as if the data were complete.
#[test]
fn data_that_may_be_cut_is_marked_and_not_padded() {
    let mark = json!(true);
    let with = |data: &str| LINE.replace("data=[]", &format!("data=[{data}]"));
    let cases = [
        (with("6461207461"), "da ta", Some(&mark)),
        (with("64612074"), "da t", None),
        (with("7400"), "t\0", None),
        (LOGGED.to_owned(), "tag=f", Some(&mark)),
        (LOGGED.replace("datalen=7", "datalen=5"), "tag=f", None),
    ];
    let input: String = cases.iter().map(|(line, ..)| format!("{line}\n")).collect();
    let (got, items) = queue(input.as_bytes());
    assert_eq!(got, Run { code: Some(0), stdout: queued(cases.len()), stderr: String::new() });
    for ((line, data, truncated), item) in cases.iter().zip(&items) {
        assert_eq!(item["hai_data"], *data, "{line}");
        assert_eq!(item.get("hai_data_truncated"), *truncated, "{line}");
    }
}

/// The C client 0.4 fails with "Could not pack hai to json" and queues nothing.
#[test]
fn binary_data_is_also_sent_as_base64() {
    let (got, items) = queue(LINE.replace("data=[]", "data=[74FF80]").as_bytes());
    assert_eq!((got.code, got.stdout), (Some(0), queued(1)));
    assert_eq!(items[0]["hai_data"], "t\u{fffd}\u{fffd}");
    assert_eq!(items[0]["hai_data_b64"], "dP+A");
}

#[test]
fn recorded_lustre_output_is_queued() {
    let cases = [
        (include_str!("../data/lustre/running_t5.active_requests.txt"), 3, ""),
        (
            include_str!("../data/lustre/canceled.active_requests.txt"),
            6,
            " WARN 1 cancelled request not queued\n",
        ),
        (
            include_str!("../data/lustre/queued_no_copytool_after_cancel_a3.actions.txt"),
            0,
            " WARN 1 cancel record not queued\n WARN 6 completed requests not queued\n \
             WARN 8 waiting requests not queued: the MDT will send waiting requests itself\n",
        ),
        (
            include_str!("../data/lustre/canceled.actions.txt"),
            6,
            " WARN 4 cancel records not queued\n WARN 2 completed requests not queued\n",
        ),
    ];
    for (input, count, notes) in cases {
        let (got, items) = queue(input.as_bytes());
        let stdout = if count > 0 { queued(count) } else { String::new() };
        assert_eq!(got, Run { code: Some(0), stdout, stderr: notes.into() });
        assert_eq!(items.len(), count);
    }
}

/// Lists may come from several hosts, have path prefixes, be quoted in a mail, or use another encoding.
#[test]
fn prefixes_from_other_programs_are_ignored() {
    let parameter = |mdt: u32| format!("mdt.testfs0-MDT{mdt:04}.hsm.active_requests=");
    let path = |mdt: u32| format!("/sys/kernel/debug/lustre/mdt/testfs0-MDT{mdt:04}/hsm/active_requests");
    let cases = [
        ("clush", format!("mds1: {}{LINE}\nmds2: {}\nmds2: {LINE}\n", parameter(0), parameter(1))),
        ("grep", format!("{}:{LINE}\n{}:{LINE}\n", path(0), path(1))),
        ("grep -n", format!("{}:1:{LINE}\n{}:1:{LINE}\n", path(0), path(1))),
        ("lctl get_param -p", format!("{}={LINE}\n{}=\n{LINE}\n", path(0), path(1))),
        ("tail", format!("==> {} <==\n{LINE}\n\n==> {} <==\n{LINE}\n", path(0), path(1))),
        ("a mail", format!("> {}\n> {LINE}\n> {LINE}\n", parameter(0))),
        ("hsm.*", format!("mdt.testfs0-MDT0000.hsm.max_requests=3\n{}\n{LINE}\n{LINE}\n", parameter(0))),
        ("an editor", format!("\u{feff}{LINE}\r\n{LINE}\r\n")),
    ];
    let wide = format!("\u{feff}{LINE}\r\n{LINE}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let cases = cases.into_iter().map(|(name, text)| (name, text.into_bytes()));
    for (name, input) in cases.chain([("PowerShell", wide)]) {
        let (got, items) = queue(&input);
        assert_eq!(got, Run { code: Some(0), stdout: queued(2), stderr: String::new() }, "{name}");
        assert_eq!(items.len(), 2, "{name}");
    }
}

/// Joining the fragments could create a request that was never submitted.
#[test]
fn wrapped_lines_are_refused_with_the_cause() {
    let wrapped = LINE.replace(" compound", "\ncompound").replace(" extent", "\nextent");
    let (got, items) = queue(wrapped.as_bytes());
    assert_eq!((got.code, items.len()), (Some(1), 0));
    assert_eq!(got.stderr.matches("wrapped by an editor or a mail program").count(), 3, "{}", got.stderr);
}

/// One metadata server can serve several file systems, whose files have the same FIDs.
#[test]
fn requests_of_other_file_systems_are_left_out() {
    let of = |fsname: &str| format!("mdt.{fsname}-MDT0000.hsm.active_requests=\n{LINE}\n{LINE}\n");
    let input = format!("{}{}{}{}", of("home"), of("scratch"), of("home"), of("old"));
    for options in [&["-Q"][..], &["-Q", "--fsname", "scratch"]] {
        let server = Server::start(|message, _| match message["command"].as_str() {
            Some("queue") if message["fsname"] == "scratch" => {
                reply(&json!({"command": "queue", "enqueued": items(message).len()}))
            }
            Some("queue") => reply(&json!({"command": "queue", "status": 22, "error": "Bad fsname"})),
            _ => reply(&json!({"command": "ehlo"})),
        });
        let got = run(server.port, options, input.as_bytes());
        let stderr = " WARN 6 requests not queued: the server does not serve that file system\n";
        assert_eq!(got, Run { code: Some(0), stdout: queued(2), stderr: stderr.into() }, "{options:?}");
    }
}

/// The C client sends the name as `hal_fsname`, which no server reads, and then aborts at exit.
#[test]
fn the_file_system_is_sent_where_servers_look_for_it() {
    let refusal = json!({"command": "queue", "status": 22, "error": "Bad fsname"});
    let server = Server::answering(json!({"queue": refusal}));
    let got = run(server.port, &["-Q", "--fsname", "other"], LINE.as_bytes());
    let shown = "{\n  \"command\": \"queue\",\n  \"status\": 22,\n  \"error\": \"Bad fsname\"\n}";
    assert_eq!((got.code, got.stdout), (Some(1), format!("{shown}Got queue reply:\n\n")));
    assert!(got.stderr.contains("Bad fsname"), "{}", got.stderr);
    assert_eq!(server.received()[1]["fsname"], "other");
}

/// Returns an input line with the cookie `number`.
fn numbered(number: usize) -> String {
    format!("{}\n", LINE.replace("0x617d23ef", &format!("{number:#x}")))
}

/// An input that is too large for one message of the C version is sent in bounded messages, and the replies
/// are merged. The first messages are sent before the input ends.
#[test]
fn a_large_input_streams() {
    const COUNT: usize = 100_000;
    let server = Server::start(|message, before| match message["command"].as_str() {
        Some("queue") if before % 2 == 0 => {
            reply(&json!({"command": "queue", "enqueued": items(message).len() - 1, "skipped": 1}))
        }
        Some("queue") => reply(&json!({"command": "queue", "enqueued": items(message).len()})),
        _ => reply(&json!({"command": "ehlo"})),
    });
    let mut child = spawn(server.port, &["-Q"]);
    let mut stdin = child.stdin.take().unwrap();
    let mut write = |range: std::ops::Range<usize>| {
        let text: String = range.map(numbered).collect();
        stdin.write_all(text.as_bytes()).unwrap();
    };
    write(0..5000);
    let mut cookies = Vec::new();
    let mut take = |message: Value| {
        if message["command"] == "queue" {
            assert!((1..=1000).contains(&items(&message).len()));
            cookies.extend(items(&message).iter().map(|item| item["hai_cookie"].as_u64().unwrap()));
        }
        cookies.len()
    };
    // Full messages arrive although standard input is still open.
    while take(server.next()) < 4000 {}
    write(5000..COUNT);
    drop(stdin);
    let got = finish(child);
    for message in server.received() {
        take(message);
    }
    assert_eq!(cookies, (0..COUNT as u64).collect::<Vec<_>>());
    let shown =
        "{\n  \"command\": \"queue\",\n  \"enqueued\": 99950,\n  \"skipped\": 50\n}Got queue reply:\n\n";
    assert_eq!(got, Run { code: Some(0), stdout: shown.into(), stderr: String::new() });
}

#[test]
fn a_disconnect_reports_the_acknowledged_count() {
    let server = Server::start(|message, before| match (message["command"].as_str(), before) {
        (Some("queue"), 1) => {
            reply(&json!({"command": "queue", "enqueued": items(message).len() - 10, "skipped": 10}))
        }
        (Some("queue"), 2) => reply(&json!({"command": "queue", "enqueued": items(message).len()})),
        (Some("queue"), _) => Act::Close,
        _ => reply(&json!({"command": "ehlo"})),
    });
    let mut child = spawn(server.port, &["-Q"]);
    let mut stdin = child.stdin.take().unwrap();
    let writer = thread::spawn(move || (0..20_000).all(|n| stdin.write_all(numbered(n).as_bytes()).is_ok()));
    let got = finish(child);
    writer.join().unwrap();
    assert_eq!((got.code, got.stdout.as_str()), (Some(1), ""));
    let acknowledged = "2000 requests were acknowledged (1990 queued, 10 already known)";
    assert!(got.stderr.contains(acknowledged), "{}", got.stderr);
}

/// After -EINVAL (unparsable items) the server has accepted the other items, and the C client exits with 0.
/// After any other failure, the remaining input is not sent.
#[test]
fn failures_of_the_server_end_in_a_failure() {
    let cases = [
        (-22, "Error while parsing hsm action items", 3, "the server rejected some requests"),
        (-28, "No space left", 1, "the server stopped accepting requests"),
    ];
    for (status, error, least, complaint) in cases {
        let server = Server::start(move |message, before| match (message["command"].as_str(), before) {
            (Some("queue"), 1) => {
                reply(&json!({"command": "queue", "status": status, "error": error, "enqueued": 900}))
            }
            (Some("queue"), _) => reply(&json!({"command": "queue", "enqueued": items(message).len()})),
            _ => reply(&json!({"command": "ehlo"})),
        });
        let input: String = (0..3000).map(numbered).collect();
        let got = run(server.port, &["-Q"], input.as_bytes());
        let messages = server.received().len() - 1;
        assert!((least..=3).contains(&messages), "{messages}");
        let enqueued = 900 + 1000 * (messages - 1);
        let shown = format!(
            "{{\n  \"command\": \"queue\",\n  \"status\": {status},\n  \"error\": \"{error}\",\n  \
             \"enqueued\": \
             {enqueued}\n}}Got queue reply:\n\n"
        );
        assert_eq!((got.code, got.stdout), (Some(1), shown));
        assert!(got.stderr.contains(complaint), "{}", got.stderr);
    }
}

/// A closed standard output must not cause requests to be lost.
#[test]
fn requests_are_queued_even_if_stdout_is_closed() {
    let server = Server::counting();
    let mut child = spawn(server.port, &["-Q"]);
    drop(child.stdout.take());
    child.stdin.take().unwrap().write_all(LINE.as_bytes()).unwrap();
    let mut stderr = String::new();
    child.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(1));
    assert_eq!(server.items().len(), 1);
}
