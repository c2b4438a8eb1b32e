//! Fuzzes locator output, API selections, and the input and output of the command line.

use std::io::{BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use coordinatool_cli::connection::{ServerTransport, Target};
use coordinatool_cli::files::list;
use coordinatool_cli::files::list::Entry;
use coordinatool_cli::queue::{ITEMS, Queuer, Summary};
use coordinatool_hsm_core::ops::{Cookie, FidText, Select};
use coordinatool_hsm_core::{Located, Location};
use coordinatool_hsm_daemon::locator::lines;
use coordinatool_hsm_protocol::message::{Ehlo, Message};
use coordinatool_hsm_protocol::wire::{Decoder, Limits, parse_message};
use serde_json::json;

/// Checks that each line of locator output yields one location or one error, whatever the other lines are,
/// and that locations survive a round trip through the JSON format.
pub fn locator(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let mut expected_answers = lines::Locations::new();
    let mut expected_error_count = 0;
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        let (answers, errors) = lines::read(line);
        assert_eq!(answers.len() + errors.len(), 1, "{line:?}");
        expected_answers.extend(answers);
        expected_error_count += errors.len();
    }

    let (answers, errors) = lines::read(&text);
    assert_eq!((&answers, errors.len()), (&expected_answers, expected_error_count));

    assert_json_round_trip(&answers);
    if let Ok((answers, _)) = lines::read_json(data) {
        assert_json_round_trip(&answers);
    }
}

fn assert_json_round_trip(answers: &lines::Locations) {
    let mut locations = Vec::new();
    for (fid, answer) in answers {
        let Located::At(Location { tape, host, position }) = answer else { panic!("{fid} has no location") };
        locations.push(json!({ "fid": fid.to_string(), "tape": tape, "host": host, "position": position }));
    }
    let response = json!({ "locations": locations }).to_string();
    assert_eq!(lines::read_json(response.as_bytes()).unwrap(), (answers.clone(), Vec::new()));
}

/// Checks that a file list preserves NUL-separated names, and each line that names an existing file.
pub fn file_list(data: &[u8]) {
    let names = |entries: Vec<Entry>| -> Vec<Vec<u8>> {
        let name = |entry| match entry {
            Entry::Path(path) => path.as_os_str().as_bytes().to_vec(),
            other => panic!("{other:?} is not a path"),
        };
        entries.into_iter().map(name).collect()
    };
    let parts = |end: u8| data.split(|byte| *byte == end).filter(|part| !part.is_empty()).collect::<Vec<_>>();
    assert_eq!(names(list::parse(data, true, &|_| false).unwrap()), parts(0));
    let is_utf16 = data.starts_with(b"\xff\xfe") || data.starts_with(b"\xfe\xff");
    if !is_utf16
        && !data.contains(&0)
        && let Ok(entries) = list::parse(data, false, &|_| true)
    {
        assert_eq!(names(entries), parts(b'\n'));
    }
    let some_exist = |path: &Path| path.as_os_str().len().is_multiple_of(5);
    for entry in list::parse(data, false, &some_exist).unwrap_or_default() {
        if let Entry::Refused { line, cause, .. } = entry {
            assert!((1..=data.len()).contains(&line) && !cause.contains('\n'), "{line}: {cause}");
        }
    }
}

/// Checks that a valid request selection, FID or cookie survives a round trip.
pub fn selection(data: &[u8]) {
    if let Ok(select) = serde_json::from_slice::<Select>(data) {
        let text = serde_json::to_vec(&select).unwrap();
        assert_eq!(serde_json::from_slice::<Select>(&text).unwrap(), select);
        if let Ok(core) = select.to_core() {
            assert_eq!(core.fids.len(), select.fids.len());
        }
    }
    let Ok(text) = std::str::from_utf8(data) else { return };
    if let Ok(fid) = text.parse::<FidText>() {
        assert_eq!(fid.to_string().parse(), Ok(fid));
    }
    if let Ok(cookie) = text.parse::<Cookie>() {
        assert_eq!(cookie.to_string().parse(), Ok(cookie));
    }
}

/// Checks that the command line prints no control characters, regardless of the ids and data in an API
/// response.
pub fn words(data: &[u8]) {
    use coordinatool_cli::hsm::render;
    use coordinatool_hsm_core::ops::{DeadLetter, FileReport, Mover, Request};

    const NOW: i64 = 1_800_000_000_000_000_000;
    // Vary the terminal width with the input.
    let columns = data.len() % 256;
    let mut shown = Vec::new();
    if let Ok(requests) = serde_json::from_slice::<Vec<Request>>(data) {
        shown.push(render::requests(&requests, columns));
        shown.extend(requests.iter().map(render::request_line));
    }
    if let Ok(report) = serde_json::from_slice::<FileReport>(data) {
        shown.push(render::report(&report, "/mnt/a"));
        shown.push(render::history(&report.history, columns));
    }
    if let Ok(movers) = serde_json::from_slice::<Vec<Mover>>(data) {
        shown.push(render::movers(&movers, NOW, columns));
    }
    if let Ok(letters) = serde_json::from_slice::<Vec<DeadLetter>>(data) {
        shown.push(render::failed_requests(&letters, NOW, columns));
    }
    for text in shown {
        assert!(!text.contains(|c: char| c.is_control() && c != '\n'), "{text:?}");
    }
}

/// Returns the port of a mock daemon for [`queue_lines`], and a channel with the number of requests that it
/// parsed per connection.
fn counting_server() -> &'static (String, Mutex<Receiver<u64>>) {
    static SERVER: OnceLock<(String, Mutex<Receiver<u64>>)> = OnceLock::new();
    SERVER.get_or_init(|| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port().to_string();
        let (send, counts) = channel();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let _ = send.send(count_items(stream.unwrap()));
            }
        });
        (port, Mutex::new(counts))
    })
}

/// Serves one connection and returns the number of queued requests. Every message must parse without errors.
fn count_items(mut stream: TcpStream) -> u64 {
    let mut decoder = Decoder::new(Limits::default());
    let mut buffer = [0; 16 << 10];
    let mut all = 0;
    while let Ok(count @ 1..) = stream.read(&mut buffer) {
        decoder.push(&buffer[..count]);
        while let Some(object) = decoder.next_object().unwrap() {
            let answer = match parse_message(object).unwrap() {
                Message::Queue(queue) => {
                    let items = queue.items.unwrap();
                    assert!(queue.bad_items == 0 && items.len() <= ITEMS);
                    all += items.len() as u64;
                    format!("{{\"command\": \"queue\", \"enqueued\": {}}}", items.len())
                }
                _ => "{\"command\": \"ehlo\"}".to_owned(),
            };
            stream.write_all(answer.as_bytes()).unwrap();
        }
    }
    all
}

/// Fuzzes the standard input of `coordinatool-client -Q`. Each line must become a valid request or be counted
/// in at most one other category.
pub fn queue_lines(data: &[u8]) {
    let (port, counts) = counting_server();
    let counts = counts.lock().unwrap();
    let timeout = Some(Duration::from_secs(30));
    let target =
        Target { host: "127.0.0.1".into(), port: port.clone(), way: ServerTransport::Plain, timeout };
    let ehlo = Ehlo::default();
    let mut queuer = Queuer::new(&target, &ehlo, Some("testfs0"));
    queuer.run(&mut BufReader::with_capacity(7, data)).unwrap();
    let summary = queuer.summary.clone();
    drop(queuer);
    let Summary { sent, answered, enqueued, skipped, failure, .. } = &summary;
    if *sent > 0 {
        assert_eq!(counts.recv().unwrap(), *sent);
    }
    assert_eq!((answered, enqueued, skipped, failure), (sent, sent, &0, &None));
    let lines = data.split(|byte| *byte == b'\n').count() as u64;
    assert!(
        sent + summary.bad_lines + summary.canceled + summary.cancels + summary.ended <= lines,
        "{summary:?}"
    );
}
