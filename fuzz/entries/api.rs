//! Fuzzes the daemon's administration API with arbitrary paths, queries and bodies.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::OnceLock;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use coordinatool_hsm_core::{Coordinator, Event, HsmConfig};
use coordinatool_hsm_daemon::api::sockets::{Api, ApiSettings, DaemonParts};
use coordinatool_hsm_daemon::reconcile::{Reconciler, Settings};
use coordinatool_hsm_daemon::shell::{FileCalls, LustreCalls, Shell};
use coordinatool_hsm_protocol::action::{Action, ActionItem, RequestKey};
use coordinatool_hsm_protocol::lustre_call::LustreCall;
use coordinatool_http::local_socket::Place;
use coordinatool_system::clock::Clock;
use lustreapi_sys::Fid;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::sync::watch;

const FSNAME: &str = "testfs0";
const ENOENT: i32 = 2;
const ENOTCONN: i32 = 107;

/// A mock backend for the coordinator: Lustre calls fail, and file lookups are never answered.
struct MockBackend(UnboundedSender<Event>);

impl LustreCalls for MockBackend {
    fn end(&self, item: ActionItem, _errno: i32) {
        self.0.send(Event::LustreEnded { key: item.key(), errno: ENOENT }).unwrap();
    }

    fn ask(&self, call: LustreCall) {
        self.0.send(Event::LustreAnswered(call.answer(ENOTCONN))).unwrap();
    }
}

impl FileCalls for MockBackend {
    fn look_up(&self, _keys: Vec<RequestKey>, _wanted: coordinatool_hsm_core::WantedAttributes) {}

    fn locate(&self, _sought: Vec<coordinatool_hsm_core::LocateRequest>) {}
}

/// Serves the API until the process exits, and sends the socket path to `ready` once it is listening.
fn serve(ready: &Sender<PathBuf>) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("api.sock");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let local = tokio::task::LocalSet::new();
    local.block_on(&runtime, async {
        let clock = Clock::new();
        let config = HsmConfig { fsname: FSNAME.to_owned(), ..HsmConfig::default() };
        let core = Coordinator::new(config, 1, clock.now());
        let shell = Rc::new(Shell::new(core, clock, FSNAME.to_owned(), None, None, 1 << 20));
        let fid = |oid| Fid::new(0x2_0000_0401, oid, 0);
        let (events, mut happens) = unbounded_channel();
        shell.connect_lustre(Rc::new(MockBackend(events.clone())), Rc::new(MockBackend(events)));
        let items = (1..4).map(|oid| ActionItem {
            data: b"tag=a".as_slice().into(),
            ..ActionItem::new(Action::Archive, fid(oid), oid.into(), 1)
        });
        shell.handle(Event::Lustre { items: items.collect() });
        let place = Place::Path(path.clone());
        let settings =
            ApiSettings { place: &place, group: None, read_group: None, metrics: None, fsname: FSNAME };
        let mut api = Api::bind(&settings).unwrap();
        let (_settings, told) = watch::channel(Settings::default());
        let intake = Reconciler::new(FSNAME, None, told);
        api.serve(&shell, DaemonParts { fsname: FSNAME.to_owned(), store: String::new(), intake }).unwrap();
        ready.send(path).unwrap();
        loop {
            let due = shell.next_deadline().map(|at| tokio::time::sleep_until(at.into()));
            tokio::select! {
                () = async { due.unwrap().await }, if due.is_some() => shell.handle(Event::Tick),
                Some(event) = happens.recv() => shell.handle(event),
                () = shell.timer.notified() => {}
            }
            tokio::task::yield_now().await;
        }
    });
}

/// Returns the path of the API socket, and starts the server on first use.
fn socket() -> &'static PathBuf {
    static SOCKET: OnceLock<PathBuf> = OnceLock::new();
    SOCKET.get_or_init(|| {
        let (send, ready) = channel();
        std::thread::spawn(move || serve(&send));
        ready.recv().unwrap()
    })
}

/// Checks that every request gets a response and none causes status 500. The first line of the input is the
/// method and the path with its query; the rest is the body.
pub fn requests(data: &[u8]) {
    let end = data.iter().position(|byte| *byte == b'\n');
    let (line, body) = end.map_or((data, &[][..]), |end| (&data[..end], &data[end + 1..]));
    let line: Vec<u8> = line.iter().copied().filter(|byte| !matches!(byte, b'\r' | b'\0')).collect();
    let head = format!(
        " HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    let mut stream = UnixStream::connect(socket()).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    // The write may fail, because the server rejects an invalid request before it has read all of it.
    let _ = stream.write_all(&[&line, head.as_bytes(), body].concat());
    let mut status = [0; 13];
    if let Err(error) = stream.read_exact(&mut status) {
        panic!("no response from the API: {error}");
    }
    let status = String::from_utf8_lossy(&status).into_owned();
    assert!(status.starts_with("HTTP/1.1 ") && !status.starts_with("HTTP/1.1 500"), "{status}");
}
