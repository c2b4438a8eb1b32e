//! Notices when the child process that runs a request dies. Nothing else would end that request, because the
//! daemon keeps it alive at the MDT as long as this mover is connected.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Once;
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::RequestKey;

use crate::record::{Kind, Record};
use crate::{attempts, clock};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The number of requests that are remembered as having lost a child once.
const MAX_REMEMBERED: usize = 4096;

/// A request that a child process has begun.
#[derive(Debug)]
struct Watched {
    begun: Record,
    /// The process that began the request, and those that it has forked since. Any of them can end it.
    pids: Vec<i32>,
    /// All processes were gone at the last check. One more check lets their last records arrive.
    was_gone: bool,
}

/// A request whose processes have died.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Orphan {
    /// The cause may be this host's, such as a lack of memory.
    FirstTime(Record),
    /// The request itself seems to crash the copytool.
    Again(Record),
}

#[derive(Debug, Default)]
pub(crate) struct Children {
    requests: BTreeMap<RequestKey, Watched>,
    orphaned_before: BTreeSet<RequestKey>,
    checked_at: Mono,
}

impl Children {
    /// Takes note of a record from another process.
    pub(crate) fn observe(&mut self, record: &Record) {
        if record.is_cancel() {
            return;
        }
        match record.kind {
            Kind::Begun => {
                let watched = Watched { begun: *record, pids: vec![record.pid], was_gone: false };
                self.requests.insert(record.key, watched);
            }
            Kind::Forked => {
                if let Some(watched) = self.requests.get_mut(&record.key) {
                    watched.pids.push(record.pid);
                    watched.was_gone = false;
                }
            }
            Kind::Ended | Kind::Abandoned | Kind::NoCopy => self.forget(&record.key),
        }
    }

    pub(crate) fn forget(&mut self, key: &RequestKey) {
        self.requests.remove(key);
    }

    pub(crate) fn next_check(&self) -> Option<Mono> {
        if self.requests.is_empty() { None } else { Some(self.checked_at + CHECK_INTERVAL) }
    }

    /// Checks the processes if that is due. Returns and forgets the requests that have lost all of them.
    pub(crate) fn take_orphans(&mut self, now: Mono, is_running: impl Fn(i32) -> bool) -> Vec<Orphan> {
        if self.next_check().is_none_or(|due| now < due) {
            return Vec::new();
        }
        self.checked_at = now;

        let mut records = Vec::new();
        self.requests.retain(|_, watched| {
            if watched.was_gone {
                records.push(watched.begun);
                return false;
            }
            watched.pids.retain(|pid| is_running(*pid));
            watched.was_gone = watched.pids.is_empty();
            true
        });

        if self.orphaned_before.len() >= MAX_REMEMBERED {
            self.orphaned_before.clear();
        }
        let classify = |record: Record| {
            if self.orphaned_before.insert(record.key) {
                Orphan::FirstTime(record)
            } else {
                Orphan::Again(record)
            }
        };
        records.into_iter().map(classify).collect()
    }
}

/// Returns whether a process exists and has not exited. It leaves the exit status for the copytool to collect.
pub(crate) fn is_running(pid: i32) -> bool {
    // SAFETY: signal 0 only checks that the process exists.
    if unsafe { libc::kill(pid, 0) } != 0 && io::Error::last_os_error().raw_os_error() == Some(libc::ESRCH) {
        return false;
    }

    // SAFETY: all zeros is a valid `siginfo_t`.
    let mut exit: libc::siginfo_t = unsafe { std::mem::zeroed() };
    let options = libc::WEXITED | libc::WNOHANG | libc::WNOWAIT;
    // SAFETY: `exit` is a valid output buffer. Its pid stays 0 unless the process is a child that has exited.
    unsafe { libc::waitid(libc::P_PID, pid as libc::id_t, &mut exit, options) != 0 || exit.si_pid() == 0 }
}

/// Makes each new process announce the requests that it has inherited from a child. That child may exit, and leave
/// the request to the new process.
pub(crate) fn watch_forks() {
    extern "C" fn announce() {
        for attempt in attempts::inherited() {
            if attempt.pid != attempt.handle.shared.owner() && attempt.pid != clock::pid() {
                attempt.handle.send_record(&crate::record(&attempt, Kind::Forked, 0));
            }
        }
    }

    static REGISTRATION: Once = Once::new();
    // SAFETY: the handler takes no lock that another thread could have held at the fork.
    REGISTRATION.call_once(|| unsafe {
        libc::pthread_atfork(None, None, Some(announce));
    });
}

#[cfg(test)]
mod tests {
    use lustreapi_sys::{Fid, abi};

    use super::*;

    fn record(kind: Kind, pid: i32) -> Record {
        let fid = Fid::new(0x2_0000_0402, 1, 0);
        let key = RequestKey { cookie: 7, fid };
        Record { kind, key, dfid: fid, status: 0, unheard: false, action: abi::HSMA_RESTORE, pid }
    }

    /// Runs two checks, during which only the process `running` exists.
    fn orphans(children: &mut Children, running: i32) -> Vec<Orphan> {
        let mut check = || children.take_orphans(children.checked_at + CHECK_INTERVAL, |pid| pid == running);
        assert_eq!(check(), []);
        check()
    }

    #[test]
    fn a_request_is_an_orphan_once_all_its_processes_are_gone() {
        let mut children = Children::default();
        let begun = record(Kind::Begun, 1);
        children.observe(&begun);
        children.observe(&record(Kind::Forked, 2));
        assert_eq!(orphans(&mut children, 2), []);
        assert_eq!(orphans(&mut children, 0), [Orphan::FirstTime(begun)]);
        assert_eq!(children.next_check(), None);

        children.observe(&begun);
        assert_eq!(orphans(&mut children, 0), [Orphan::Again(begun)]);
    }

    #[test]
    fn a_request_that_has_ended_is_no_orphan() {
        let mut children = Children::default();
        for kind in [Kind::Begun, Kind::Ended, Kind::Forked] {
            children.observe(&record(kind, 1));
        }
        assert_eq!(orphans(&mut children, 0), []);
    }
}
