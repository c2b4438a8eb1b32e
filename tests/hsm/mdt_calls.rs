//! The ioctls that the daemon sends to MDTs, run against the embedded Lustre and checked in its ledger.
//!
//! The ioctls reach the embedded Lustre through its preloaded library, so each test reruns itself with that
//! library.

use std::collections::VecDeque;
use std::process::Command;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

use coordinatool_hsm_protocol::action::{Action, ActionItem, RequestKey};
use coordinatool_hsm_protocol::lustre_call::{FileState, LustreAnswer, LustreCall};
use coordinatool_lustre::calls::Calls;
use coordinatool_lustre::kuc::Copytool;
use coordinatool_lustre::link::{CurrentMount, FromLustre, LustreCallback};
use coordinatool_lustre::list;
use coordinatool_lustre::mount::Mount;
use harness::ledger::Status;
use harness::{Control, FSNAME, FileSet, Programs, RELEASED, Request, TestDirectory, Testbed, wait_limit};
use lustreapi_sys::Fid;

const PRELOADED_VARIABLE: &str = "COORDINATOOL_TEST_PRELOADED";

/// Returns true if the embedded Lustre's library is preloaded. Otherwise reruns the current test with it and
/// returns false.
fn preloaded() -> bool {
    if std::env::var_os(PRELOADED_VARIABLE).is_some() {
        return true;
    }
    let test = &harness::current_test_name();
    let libraries = TestDirectory::new("preload");
    let library = Programs::find().provide_liblustreapi(libraries.path());
    let status = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", test, "--nocapture"])
        .env("LD_PRELOAD", library)
        .env(PRELOADED_VARIABLE, "1")
        .status()
        .unwrap();
    assert!(status.success(), "{test} with the library preloaded: {status}");
    false
}

/// The daemon's Lustre side: a registered copytool and the threads that make the calls.
struct LustreSide {
    calls: Calls,
    copytool: Copytool,
    messages: Receiver<FromLustre>,
    items: VecDeque<ActionItem>,
    answers: Vec<FromLustre>,
}

impl LustreSide {
    fn start(bed: &Testbed) -> Self {
        let (send, messages) = channel();
        let tell: LustreCallback = Arc::new(move |message| drop(send.send(message)));
        let mount = CurrentMount::new(Mount::open(bed.mount(0), None).unwrap());
        let calls = Calls::start(mount.clone(), Arc::clone(&tell)).unwrap();
        let copytool = Copytool::start(mount, Vec::new(), tell).unwrap();
        Self { calls, copytool, messages, items: VecDeque::new(), answers: Vec::new() }
    }

    fn take(&mut self) {
        match self.messages.recv_timeout(wait_limit()).expect("a message arrives from Lustre") {
            FromLustre::List(bytes) => self.items.extend(list::read(&bytes, FSNAME)),
            other => self.answers.push(other),
        }
    }

    /// Returns the next request that an MDT sends.
    fn item(&mut self) -> ActionItem {
        loop {
            if let Some(item) = self.items.pop_front() {
                return item;
            }
            self.take();
        }
    }

    fn answer(&mut self, wanted: impl Fn(&FromLustre) -> bool) -> FromLustre {
        loop {
            if let Some(at) = self.answers.iter().position(&wanted) {
                return self.answers.remove(at);
            }
            self.take();
        }
    }

    fn keep_alive(&mut self, key: RequestKey) -> i32 {
        self.calls.ask(LustreCall::KeepAlive { key, number: 0 });
        self.kept_alive(key)
    }

    fn kept_alive(&mut self, wanted: RequestKey) -> i32 {
        let is = |message: &FromLustre| matches!(message, FromLustre::Answered(LustreAnswer::KeptAlive { key, .. }) if *key == wanted);
        match self.answer(is) {
            FromLustre::Answered(LustreAnswer::KeptAlive { errno, .. }) => errno,
            other => panic!("{other:?}"),
        }
    }

    fn state(&mut self, key: RequestKey) -> Result<FileState, i32> {
        self.calls.ask(LustreCall::State { key, number: 0 });
        let is = |message: &FromLustre| matches!(message, FromLustre::Answered(LustreAnswer::State { key: other, .. }) if *other == key);
        match self.answer(is) {
            FromLustre::Answered(LustreAnswer::State { state, .. }) => state,
            other => panic!("{other:?}"),
        }
    }

    fn request(&mut self, item: &ActionItem) -> i32 {
        self.calls.ask(LustreCall::Request { item: Box::new(item.clone()), number: 0 });
        let is = |message: &FromLustre| matches!(message, FromLustre::Answered(LustreAnswer::Requested { key, .. }) if *key == item.key());
        match self.answer(is) {
            FromLustre::Answered(LustreAnswer::Requested { errno, .. }) => errno,
            other => panic!("{other:?}"),
        }
    }

    fn end(&mut self, item: &ActionItem, with: i32) -> i32 {
        self.calls.end(item.clone(), with);
        self.ended(item.key())
    }

    fn ended(&mut self, wanted: RequestKey) -> i32 {
        let is = |message: &FromLustre| matches!(message, FromLustre::Ended { key, .. } if *key == wanted);
        match self.answer(is) {
            FromLustre::Ended { errno, .. } => errno,
            other => panic!("{other:?}"),
        }
    }
}

/// Returns an archive request that was never submitted to an MDT.
fn unsubmitted_request(cookie: u64, fid: Fid) -> ActionItem {
    ActionItem::new(Action::Archive, fid, cookie, 0)
}

/// Waits until the MDTs have marked all requests as started. Only then does the timeout run, and only then
/// does an MDT restart forget them.
fn wait_started(bed: &Testbed) {
    bed.wait("all requests are started on their MDTs", || {
        bed.lustre().ledger().iter().all(|entry| entry.status == Status::Started)
    });
}

fn fid_of(files: &FileSet<'_>) -> Fid {
    files.fids()[0].parse().unwrap()
}

#[test]
fn keepalive_reports_the_request_state_on_the_mdt() {
    if !preloaded() {
        return;
    }
    let bed = Testbed::start("calls-alive");
    let mut side = LustreSide::start(&bed);
    let files = FileSet::create(&bed, 0..2);
    files.archive(&Request::data("tag=a"));
    let first = side.item();
    let second = side.item();
    assert_eq!((side.keep_alive(first.key()), side.keep_alive(second.key())), (0, 0));
    let unknown = RequestKey { cookie: first.cookie + 1000, ..first.key() };
    assert_eq!(side.keep_alive(unknown), libc::ENOENT);

    // A user's cancel arrives through the pipe, and the keepalive also reports it.
    files.part(0..1).cancel();
    let cancel = side.item();
    assert_eq!((cancel.action, cancel.fid), (Action::Cancel, fid_of(&files.part(0..1))));
    assert_eq!(side.keep_alive(cancel.key()), libc::ECANCELED);
    assert_eq!(side.end(&cancel, libc::ECANCELED), 0);
    assert_eq!(side.keep_alive(cancel.key()), libc::ENOENT);

    bed.lustre().set_parameter("hsm_control", "shutdown");
    assert_eq!(side.keep_alive(second.key()), libc::EAGAIN);
    assert_eq!(side.request(&unsubmitted_request(7, second.fid)), libc::EAGAIN);
}

/// The MDT cancels a request that shows no progress for `active_request_timeout`. A keepalive counts as
/// progress.
#[test]
fn keepalive_restarts_the_timeout() {
    if !preloaded() {
        return;
    }
    let bed =
        harness::TestbedSettings::new("calls-timeout").parameter("active_request_timeout=10000").start();
    let mut side = LustreSide::start(&bed);
    let files = FileSet::create(&bed, 0..2);
    files.archive(&Request::default());
    let kept = side.item();
    let left = side.item();
    wait_started(&bed);
    bed.lustre().client().command(&Control::Advance { seconds: 6000 }, &[]).unwrap();
    assert_eq!(side.keep_alive(kept.key()), 0);
    bed.lustre().client().command(&Control::Advance { seconds: 6000 }, &[]).unwrap();
    let status = |item: &ActionItem| {
        let fid = item.fid.file_name();
        bed.lustre().ledger().into_iter().find(|entry| entry.fid == fid).unwrap().status
    };
    bed.wait("the request without a keepalive is cancelled", || status(&left) == Status::Cancelled);
    assert_eq!(status(&kept), Status::Started);
    assert_eq!(side.keep_alive(kept.key()), 0);
    assert_eq!(side.keep_alive(left.key()), libc::ENOENT);
}

#[test]
fn querying_the_state_of_a_released_file_does_not_restore_it() {
    if !preloaded() {
        return;
    }
    let bed = Testbed::start("calls-state");
    let mut side = LustreSide::start(&bed);
    let files = FileSet::create(&bed, 0..1);
    let key = RequestKey { cookie: 1, fid: fid_of(&files) };
    assert_eq!(side.state(key), Ok(FileState::default()));
    let path = files.path(0);
    std::fs::remove_file(&path).unwrap();
    assert_eq!(side.state(key), Err(libc::ENOENT));
    std::fs::write(&path, "").unwrap();
    let imported = bed.lustre().run(&["import", "--archive", "3", "--size", "7", path.to_str().unwrap()]);
    assert!(imported.status.success(), "{imported:?}");
    let key = RequestKey { cookie: 2, fid: fid_of(&files) };
    let state = side.state(key).unwrap();
    assert!(state.is_released() && state.archive_id == 3, "{state:?}");
    assert_eq!(files.states()[0] & RELEASED, RELEASED, "the file must still be released");
    assert!(files.entries().is_empty(), "no request may have been submitted: {:?}", files.entries());
}

#[test]
fn forgotten_request_is_resubmitted_with_all_its_data() {
    if !preloaded() {
        return;
    }
    let bed = Testbed::start("calls-request");
    let mut side = LustreSide::start(&bed);
    let files = FileSet::create(&bed, 0..1);
    let data = "x".repeat(1000);
    files.archive(&Request { archive_id: Some(5), data: data.clone().into_bytes() });
    let old = side.item();
    wait_started(&bed);
    bed.lustre().restart_mdt(0);
    assert_eq!(side.keep_alive(old.key()), libc::ENOENT);
    assert_eq!(side.request(&old), 0);
    let new = side.item();
    assert_ne!(new.cookie, old.cookie);
    assert_eq!((new.fid, new.archive_id, new.action), (old.fid, 5, Action::Archive));
    assert_eq!(&*new.data, data.as_bytes());

    // A resubmission that fails returns an error.
    let long = ActionItem { data: vec![b'x'; 5000].into(), ..old.clone() };
    assert_eq!(side.request(&long), libc::E2BIG);
    std::fs::remove_file(files.path(0)).unwrap();
    assert_eq!(side.request(&ActionItem { cookie: 9, ..old }), libc::ENOENT);
}

/// Calls block while their MDT is down. They must not delay calls to other MDTs, and a blocked query must not
/// delay a completion.
#[test]
fn unavailable_mdt_does_not_block_calls_to_others() {
    if !preloaded() {
        return;
    }
    let bed = Testbed::start("calls-away");
    let mut side = LustreSide::start(&bed);
    let files = FileSet::create(&bed, 0..12);
    files.archive(&Request::default());
    let items: Vec<ActionItem> = (0..12).map(|_| side.item()).collect();
    let on_second: Vec<Fid> = (0..12).filter(|n| n % 2 == 1).map(|n| fid_of(&files.part(n..n + 1))).collect();
    let (away, here): (Vec<_>, Vec<_>) = items.iter().partition(|item| on_second.contains(&item.fid));
    assert_eq!((away.len(), here.len()), (6, 6));
    wait_started(&bed);
    // Cache the MDT of both FID sequences now; an unknown sequence would need a lookup.
    assert_eq!((side.keep_alive(away[0].key()), side.keep_alive(here[0].key())), (0, 0));
    bed.lustre().client().command(&Control::StopMdt { index: 1 }, &[]).unwrap();
    for item in &away[..3] {
        side.calls.ask(LustreCall::KeepAlive { key: item.key(), number: 0 });
    }
    side.calls.ask(LustreCall::State { key: away[3].key(), number: 0 });
    side.calls.end((*away[4]).clone(), libc::ECANCELED);
    bed.wait("three calls are blocked on the MDT", || {
        bed.lustre().client().status().unwrap().blocked_calls == 3
    });
    for item in &here {
        assert_eq!(side.keep_alive(item.key()), 0);
    }
    assert!(side.state(here[0].key()).is_ok());
    assert_eq!(side.end(here[1], libc::EIO), 0);
    assert!(side.answers.is_empty(), "the stopped MDT must not have answered: {:?}", side.answers);
    // The restarted MDT has forgotten its requests, and answers all blocked calls.
    bed.lustre().client().command(&Control::StartMdt { index: 1 }, &[]).unwrap();
    for item in &away[..3] {
        assert_eq!(side.kept_alive(item.key()), libc::ENOENT);
    }
    assert_eq!(side.ended(away[4].key()), libc::ENOENT);
    let is = |message: &FromLustre| matches!(message, FromLustre::Answered(LustreAnswer::State { .. }));
    assert!(matches!(side.answer(is), FromLustre::Answered(LustreAnswer::State { state: Ok(_), .. })));
}

/// After an unmount and remount, calls use the new mount.
#[test]
fn calls_survive_a_remount() {
    if !preloaded() {
        return;
    }
    let bed = Testbed::start("calls-mount");
    let mut side = LustreSide::start(&bed);
    let files = FileSet::create(&bed, 0..1);
    files.archive(&Request::default());
    let item = side.item();
    wait_started(&bed);
    let uuid =
        bed.lustre().client().status().unwrap().clients.into_iter().find(|c| c.registered).unwrap().uuid;
    bed.lustre().client().command(&Control::Unmount { uuid }, &[]).unwrap();
    bed.wait("the copytool is registered again", || bed.lustre().agents() == bed.mdts());
    assert_eq!(side.keep_alive(item.key()), 0);
    assert_eq!(side.end(&item, libc::EIO), 0);
    let entries = files.wait_ended();
    assert_eq!((entries.len(), entries[0].errno()), (1, libc::EIO as u16));
    side.copytool.stop();
}
