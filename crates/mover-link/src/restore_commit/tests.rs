use std::cell::{Cell, RefCell};

use lustreapi_sys::abi::HS_ARCHIVED;

use super::*;
use crate::guards::FileHsmState;

const RELEASED: u32 = HS_ARCHIVED | HS_RELEASED;
const RELEASE: Release = Release(7);
const FAILOVER_TIME: Duration = Duration::from_mins(2);

type SideEffect = fn(&Model);

/// An MDT that has just swapped the layouts, and a mover.
struct Model {
    now: Cell<Mono>,
    flags: Cell<u32>,
    archived_version: Cell<u64>,
    is_layout_replayed: Cell<bool>,
    /// `None` if an eviction has destroyed the volatile file.
    volatile_flags: Cell<Option<u32>>,
    /// How many of the next commits end in a crash that undoes the swap.
    crashes: Cell<u32>,
    /// What else happens during such a crash.
    during_crash: SideEffect,
    redelivery_delay: Cell<Duration>,
    /// When the MDT delivers the restore, if it has one to deliver.
    delivered_at: Cell<Option<Mono>>,
    /// What the log shows if the MDT has no restore to deliver.
    other_request: Cell<LoggedRequest>,
    is_assigned: Cell<bool>,
    /// Another mover restores the file just before the second completion.
    is_overtaken: Cell<bool>,
    calls: RefCell<Vec<&'static str>>,
}

impl Model {
    fn new(crashes: u32, during_crash: SideEffect) -> Self {
        Self {
            now: Mono(0).into(),
            flags: HS_ARCHIVED.into(),
            archived_version: (RELEASE.0 + 1).into(),
            is_layout_replayed: false.into(),
            volatile_flags: Some(RELEASED).into(),
            crashes: crashes.into(),
            during_crash,
            redelivery_delay: Duration::from_secs(10).into(),
            delivered_at: None.into(),
            other_request: LoggedRequest::None.into(),
            is_assigned: true.into(),
            is_overtaken: false.into(),
            calls: RefCell::default(),
        }
    }

    fn crash(&self) {
        self.now.set(self.now.get() + FAILOVER_TIME);
        self.flags.set(RELEASED);
        self.archived_version.set(RELEASE.0);
        self.volatile_flags.set(Some(0));
        self.delivered_at.set(Some(self.now.get() + self.redelivery_delay.get()));
        (self.during_crash)(self);
    }

    fn is_delivered(&self) -> bool {
        self.delivered_at.get().is_some_and(|time| time <= self.now.get())
    }

    fn record(&self, call: &'static str) {
        self.calls.borrow_mut().push(call);
    }

    fn count(&self, call: &str) -> usize {
        self.calls.borrow().iter().filter(|made| **made == call).count()
    }

    /// Returns the errno for the daemon.
    fn run(&self, reply: io::Result<()>) -> Option<i32> {
        make_durable(&self, Mono(0), reply).err()?.raw_os_error()
    }
}

fn not_found() -> io::Error {
    io::Error::from_raw_os_error(libc::ENOENT)
}

impl HsmFile for &Model {
    fn state(&self) -> io::Result<FileHsmState> {
        Ok(FileHsmState { flags: self.flags.get(), archive_id: 1 })
    }

    fn set_flags(&self, flags: u32) -> io::Result<()> {
        assert_eq!(self.crashes.get(), 0, "a crash would lose the flag");
        self.flags.set(self.flags.get() | flags);
        Ok(())
    }

    fn clear_flags(&self, flags: u32) -> io::Result<()> {
        self.flags.set(self.flags.get() & !flags);
        Ok(())
    }

    fn archived_version(&self) -> io::Result<u64> {
        Ok(self.archived_version.get())
    }

    fn first_request(&self) -> io::Result<LoggedRequest> {
        Ok(match self.delivered_at.get() {
            Some(_) if self.is_delivered() => LoggedRequest::RunningRestore,
            Some(_) => LoggedRequest::Other,
            None => self.other_request.get(),
        })
    }
}

impl ReportedRestore for &Model {
    type File = Self;

    fn release(&self) -> Release {
        RELEASE
    }

    fn open(&self) -> io::Result<Self> {
        self.record("open");
        Ok(self)
    }

    fn has_released_layout(&self) -> io::Result<bool> {
        Ok(!self.is_layout_replayed.get())
    }

    fn volatile_flags(&self) -> io::Result<u32> {
        self.record("volatile flags");
        self.volatile_flags.get().ok_or_else(not_found)
    }

    fn commit(&self) -> io::Result<()> {
        self.record("commit");
        if let Some(remaining) = self.crashes.get().checked_sub(1) {
            self.crashes.set(remaining);
            self.crash();
        }
        Ok(())
    }

    fn query_mdt(&self) -> io::Result<()> {
        if self.is_delivered() { Ok(()) } else { Err(not_found()) }
    }

    fn complete_again(&self) -> io::Result<()> {
        self.record("complete");
        assert!(self.is_delivered());
        self.delivered_at.set(None);
        self.flags.set(HS_ARCHIVED);
        if self.is_overtaken.get() {
            return Err(not_found());
        }
        self.archived_version.set(0);
        self.volatile_flags.set(Some(RELEASED));
        Ok(())
    }

    fn is_assigned(&self) -> bool {
        self.is_assigned.get()
    }

    fn now(&self) -> Mono {
        self.now.get()
    }

    fn sleep(&self, duration: Duration) -> bool {
        self.record("sleep");
        self.now.set(self.now.get() + duration);
        true
    }

    fn warn(&self, warning: &CommitWarning) {
        self.record(match warning {
            CommitWarning::NoLongerReleased => "no longer released",
            CommitWarning::Repeated => "repeated",
            CommitWarning::RepeatUnconfirmed => "unconfirmed",
            _ => "other warning",
        });
    }
}

#[test]
fn a_restore_without_a_crash_costs_a_commit_and_at_most_one_query() {
    for (duration, calls) in
        [(Duration::ZERO, &["commit"][..]), (FAILOVER_TIME, &["commit", "volatile flags"])]
    {
        let model = Model::new(0, |_| {});
        model.now.set(Mono(0) + duration);
        assert_eq!((model.run(Ok(())), model.flags.get()), (None, HS_ARCHIVED));
        assert_eq!(*model.calls.borrow(), calls);
    }
}

#[test]
fn an_undone_restore_is_completed_until_it_is_committed_and_leaves_the_file_dirty() {
    for crashes in 1..=3 {
        let model = Model::new(crashes, |_| {});
        assert_eq!((model.run(Ok(())), model.flags.get()), (None, HS_ARCHIVED | HS_DIRTY));
        assert_eq!((model.count("complete"), model.count("repeated")), (crashes as usize, 1));
    }
}

#[test]
fn a_restore_is_completed_again_if_the_crash_has_preceded_the_reply() {
    for errno in [libc::ENOENT, libc::EAGAIN] {
        let model = Model::new(0, |_| {});
        model.crash();
        let reply = Err(io::Error::from_raw_os_error(errno));
        assert_eq!((model.run(reply), model.flags.get()), (None, HS_ARCHIVED | HS_DIRTY), "{errno}");
    }
}

#[test]
fn an_undone_restore_goes_back_to_the_daemon_at_once_if_it_must_not_be_completed() {
    let purge_and_restore = |model: &Model| {
        model.delivered_at.set(None);
        model.other_request.set(LoggedRequest::RunningRestore);
    };
    let cases: [(&str, SideEffect); _] = [
        ("evicted", |model| model.volatile_flags.set(None)),
        ("extended", |model| model.is_layout_replayed.set(true)),
        ("revoked", |model| model.is_assigned.set(false)),
        ("purged", |model| model.delivered_at.set(None)),
        ("purged and requested again", purge_and_restore),
        ("released with newer data", |model| model.archived_version.set(RELEASE.0 + 2)),
    ];
    for (name, during_crash) in cases {
        let model = Model::new(1, during_crash);
        assert_eq!((model.run(Ok(())), model.flags.get()), (Some(libc::ENOENT), RELEASED), "{name}");
        assert_eq!((model.count("complete"), model.count("sleep")), (0, 0), "{name}");
    }
}

#[test]
fn a_file_that_another_mover_has_restored_is_left_alone() {
    let model = Model::new(1, |model| model.flags.set(HS_ARCHIVED));
    assert_eq!((model.run(Ok(())), model.flags.get(), model.count("complete")), (None, HS_ARCHIVED, 0));
    assert_eq!(model.calls.borrow().last(), Some(&"no longer released"));
}

#[test]
fn a_second_completion_without_an_effect_is_not_logged_as_a_success() {
    let rejected = Model::new(1, |model| model.is_overtaken.set(true));
    let undone_and_overtaken = Model::new(2, |model| {
        if model.crashes.get() == 0 {
            model.flags.set(HS_ARCHIVED);
        }
    });
    for (model, errno) in [(rejected, Some(libc::ENOENT)), (undone_and_overtaken, None)] {
        assert_eq!((model.run(Ok(())), model.flags.get()), (errno, HS_ARCHIVED | HS_DIRTY));
        assert_eq!((model.count("repeated"), model.count("unconfirmed")), (0, 1), "{errno:?}");
    }
}

#[test]
fn the_wait_for_a_delivery_ends() {
    let model = Model::new(1, |_| {});
    model.redelivery_delay.set(REDELIVERY_TIMEOUT * 2);
    assert_eq!((model.run(Ok(())), model.flags.get()), (Some(libc::ENOENT), RELEASED));
}
