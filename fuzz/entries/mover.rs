//! Fuzzes the mover's state machine with arbitrary replies from the server.

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_hsm_protocol::shim::event::{Effect, Event, MoverCompletion};
use coordinatool_hsm_protocol::shim::{Shim, ShimConfig};
use coordinatool_hsm_protocol::wire::{Decoder, Limits, parse_message};
use lustreapi_sys::hal::ActionList;

const ENOENT: i32 = 2;
const ENOSYS: i32 = 38;

struct Mover {
    shim: Shim,
    now: Mono,
    conn: Option<u64>,
    /// The requests that the copytool has received and not completed.
    work: Vec<(RequestKey, lustreapi_sys::Fid)>,
    sent: Decoder,
}

impl Mover {
    fn event(&mut self, event: Event<'_>) {
        let mut effects = Vec::new();
        self.shim.handle(self.now, event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Resolve => self.event(Event::Resolved { servers: 1 }),
                Effect::Connect { conn, .. } => {
                    self.conn = Some(conn);
                    self.sent = Decoder::new(Limits::default());
                    self.event(Event::Connected { conn });
                }
                Effect::Send { conn, bytes } => {
                    assert_eq!(Some(conn), self.conn, "data is sent on a closed connection");
                    self.sent.push(&bytes);
                    while let Some(message) = self.sent.next_object().unwrap() {
                        parse_message(message).unwrap();
                    }
                    assert_eq!(self.sent.pending_bytes(), 0);
                }
                Effect::Close { conn } => {
                    if self.conn == Some(conn) {
                        self.conn = None;
                    }
                }
                Effect::Refused { key } => self.work.retain(|(held, _)| *held != key),
                Effect::Probe { key } => {
                    self.event(Event::Probed { key, gone: key.cookie.is_multiple_of(2) })
                }
                Effect::EndAtLustre { errno, .. } => assert!(errno > 0),
                Effect::Revived { .. } | Effect::Log { .. } => {}
            }
        }
    }

    fn take(&mut self) {
        self.event(Event::WorkWanted);
        while let Some(list) = self.shim.take_list(self.now) {
            let list = ActionList::parse(&list).unwrap();
            assert!(!list.items.is_empty());
            for item in &list.items {
                let key = RequestKey { cookie: item.cookie, fid: item.fid };
                self.work.push((key, item.dfid));
                if item.cookie.is_multiple_of(3) {
                    self.event(Event::Begun { key });
                }
            }
        }
    }

    fn wait(&mut self, end: Mono) {
        let mut turns = 0;
        while let Some(at) = self.shim.next_deadline().filter(|at| *at <= end) {
            turns += 1;
            assert!(turns < 100_000, "the mover's timer fires endlessly");
            self.now = at.max(self.now);
            self.event(Event::Tick);
        }
        self.now = end;
    }
}

/// Feeds the input to a mover as bytes from the server, except for lines that start with `!`.
///
/// `!t` fetches work, `!e` completes the oldest request, `!a` abandons it, `!x` breaks the connection, and
/// `!NUMBER` advances the clock by that many milliseconds.
pub fn replies(data: &[u8]) {
    let config = ShimConfig {
        client_id: "m0".into(),
        fsname: "testfs0".into(),
        eager: data.len() % 2 == 1,
        ..ShimConfig::default()
    };
    let mut mover = Mover {
        shim: Shim::new(config),
        now: Mono(1_000_000_000),
        conn: None,
        work: Vec::new(),
        sent: Decoder::new(Limits::default()),
    };
    mover.wait(Mono(2_000_000_000));
    mover.event(Event::Tick);
    for line in data.split_inclusive(|byte| *byte == b'\n') {
        match line {
            [b'!', b't', ..] => mover.take(),
            [b'!', b'e' | b'a', rest @ ..] if !mover.work.is_empty() => {
                let (key, dfid) = mover.work.remove(0);
                let status = rest.first().map_or(0, |byte| i32::from(*byte & 0x3f));
                mover.event(if line[1] == b'a' {
                    Event::Abandoned { key }
                } else {
                    Event::Ended(MoverCompletion {
                        key,
                        dfid,
                        status,
                        unheard: status == ENOENT,
                        cancel: status == ENOSYS,
                    })
                });
            }
            [b'!', b'x', ..] => {
                if let Some(conn) = mover.conn.take() {
                    mover.event(Event::Disconnected { conn, reason: "" });
                }
            }
            [b'!', rest @ ..] => {
                let text = std::str::from_utf8(rest).unwrap_or_default();
                let ms = text.trim().parse::<u64>().unwrap_or(100).min(10_000_000);
                mover.wait(Mono(mover.now.0 + ms * 1_000_000));
            }
            _ => {
                if let Some(conn) = mover.conn {
                    mover.event(Event::Received { conn, bytes: line });
                }
            }
        }
    }
    mover.take();
    mover.wait(Mono(mover.now.0 + 100_000_000_000));
}

/// Fuzzes the files that `coordinatool-mover` reads: `--config`, the list of `--rebind`, and `destination` lines.
pub fn files(data: &[u8]) {
    let _ = coordinatool_mover::destinations::CopytoolConfig::parse(data);
    let _ = coordinatool_mover::maintenance::parse_rebind_list(data);
    let setting =
        |value: &str| coordinatool_base::config::Setting { place: String::new(), value: value.to_owned() };
    let lines: Vec<_> = String::from_utf8_lossy(data).lines().map(setting).collect();
    if let Ok(archives) = coordinatool_mover::destinations::configured_archives(&lines, &[].into()) {
        assert_eq!(archives.iter().flat_map(|archive| archive.all()).count(), lines.len());
    }
}
