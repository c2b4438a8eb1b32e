//! The event stream of the daemon's HTTP API.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;

use harness::ha::http::ask;
use harness::standalone::{Daemon, Setup, WAIT_LIMIT, item, oids};
use serde_json::{Value, json};

/// A connection that is subscribed to the event stream.
struct Subscriber(BufReader<UnixStream>);

impl Subscriber {
    /// Subscribes, and returns once the daemon has accepted the subscription.
    fn new(daemon: &Daemon, query: &str) -> Self {
        let mut stream = UnixStream::connect(daemon.dir().join("hsm.sock")).unwrap();
        stream.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
        write!(stream, "GET /api/v1/hsm/events{query} HTTP/1.1\r\nhost: x\r\n\r\n").unwrap();
        let mut follower = Self(BufReader::new(stream));
        let mut line = String::new();
        follower.0.read_line(&mut line).unwrap();
        assert!(line.starts_with("HTTP/1.1 200"), "{line}");
        while line != "\r\n" {
            line.clear();
            follower.0.read_line(&mut line).unwrap();
        }
        follower
    }

    /// Returns the next event, or `None` at the end of the stream.
    fn next(&mut self) -> Option<Value> {
        loop {
            let mut line = String::new();
            if self.0.read_line(&mut line).unwrap() == 0 || line == "0\r\n" {
                return None;
            }
            if let Some(data) = line.strip_prefix("data:") {
                return Some(serde_json::from_str(data).unwrap());
            }
        }
    }

    /// Returns a one-line summary of the next event.
    fn words(&mut self) -> String {
        let event = self.next().expect("the stream has another event");
        let text = |name: &str| event[name].as_str().unwrap_or("").to_owned();
        let about = if event["alert"].is_object() {
            event["alert"]["kind"].as_str().unwrap().to_owned()
        } else {
            text("cookie")
        };
        let words = format!("{} {} {about} {}", text("kind"), text("what"), text("mover"));
        words.split_whitespace().collect::<Vec<_>>().join(" ")
    }
}

fn post(daemon: &Daemon, path: &str, body: &Value) {
    let answer = ask(&daemon.dir().join("hsm.sock"), "POST", path, &body.to_string()).unwrap();
    assert_eq!(answer.code, 200, "{}", answer.body);
}

#[test]
fn events_are_streamed_in_order() {
    let daemon = Setup::default().start();
    post(&daemon, "/api/v1/hsm/lock", &json!({"lock": "locked"}));
    let mut all = Subscriber::new(&daemon, "");
    assert_eq!(all.words(), "alert raised locked", "active alerts must be sent first");
    let mut failed = Subscriber::new(&daemon, "?failed=true");
    let mut movers = Subscriber::new(&daemon, "?kind=mover");
    post(&daemon, "/api/v1/hsm/lock", &json!({"lock": "unlocked"}));
    assert_eq!(all.words(), "alert cleared locked");
    let mut mover = daemon.mover("m1");
    assert_eq!(all.words(), "mover connected m1");
    daemon.peer().queue(&[item(20, 1, 1, ""), item(20, 2, 2, "")]);
    assert_eq!([all.words(), all.words()], ["request admitted 0x1", "request admitted 0x2"]);
    assert_eq!(oids(&mover.work("")), [1, 2]);
    mover.end(1, 1, 0);
    mover.end(2, 2, 5);
    let life = [all.words(), all.words(), all.words(), all.words()];
    let want = ["sent 0x1 m1", "sent 0x2 m1", "done 0x1 m1", "done 0x2 m1"];
    assert_eq!(life, want.map(|words| format!("request {words}")));
    let event = failed.next().unwrap();
    assert_eq!(
        (&event["cookie"], &event["status"], &event["action"]),
        (&json!("0x2"), &json!(5), &json!("ARCHIVE"))
    );
    assert_eq!(event["fid"], "[0x200000401:0x2:0x0]");
    assert_eq!(all.words(), "alert raised failed");
    drop(mover);
    assert_eq!([movers.words(), movers.words()], ["mover connected m1", "mover away m1"]);
}

/// A subscriber that does not read uses a bounded buffer and delays no other client. When it reads again, it
/// is notified that it missed events.
#[test]
fn slow_subscriber_is_notified_of_missed_events() {
    let daemon = Setup::default().start();
    let mut slow = Subscriber::new(&daemon, "?kind=request");
    let mut quick = Subscriber::new(&daemon, "?kind=request");
    const COUNT: u32 = 60_000;
    let items: Vec<String> = (1..=COUNT).map(|n| item(20, n, u64::from(n), "")).collect();
    for part in items.chunks(2000) {
        daemon.peer().queue(part);
        // The fast subscriber reads each batch before the next one is queued.
        for _ in part {
            let event = quick.next().unwrap();
            assert_eq!(event["what"], "admitted", "{event}");
        }
    }
    let mut mover = daemon.mover("m1");
    assert_eq!(oids(&mover.work(r#", "max_archive": 1"#)), [1], "movers must still be served");
    let mut seen = 0;
    let mut last = Value::Null;
    while let Some(event) = slow.next() {
        (seen, last) = (seen + 1, event);
    }
    assert_eq!((&last["kind"], &last["what"]), (&json!("end"), &json!("slow")), "after {seen} events");
    let missed = last["text"].as_str().unwrap();
    assert!(missed.contains("events were dropped"), "{missed}");
    assert!(seen < COUNT, "{seen}");
}

/// Subscribers have their own limit and do not use up the connections for ordinary API calls.
#[test]
fn number_of_subscribers_is_limited() {
    let daemon = Setup::default().start();
    let subscribers: Vec<Subscriber> = (0..64).map(|_| Subscriber::new(&daemon, "")).collect();
    let socket = daemon.dir().join("hsm.sock");
    let refused = ask(&socket, "GET", "/api/v1/hsm/events", "").unwrap();
    assert_eq!(
        (refused.code, refused.errors().contains("too many event streams")),
        (503, true),
        "{}",
        refused.body
    );
    assert_eq!(ask(&socket, "GET", "/api/v1/hsm/status", "").unwrap().code, 200);
    drop(subscribers);
    // The slots become free once the daemon notices the disconnects.
    let place = harness::poll(WAIT_LIMIT, || {
        let mut stream = UnixStream::connect(&socket).unwrap();
        stream.write_all(b"GET /api/v1/hsm/events HTTP/1.1\r\nhost: x\r\n\r\n").unwrap();
        let mut line = String::new();
        BufReader::new(stream).read_line(&mut line).unwrap();
        line.starts_with("HTTP/1.1 200").then_some(())
    });
    assert!(place.is_some(), "the slots of disconnected subscribers were not freed");
}
