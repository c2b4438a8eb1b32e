//! Looks up whose files requests are for.
//!
//! A look at a file waits while its MDT is away, so threads of their own do it, and what takes too long is answered as
//! unknown.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use coordinatool_hsm_core::{Attributes, Wanted};
use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_lustre::link::CurrentMount;
use coordinatool_lustre::mount::by_fid;
use lustreapi_sys::Fid;
use rustix::fs::AtFlags;

use super::lookup_pool::{Oracle, Patience, Pool, Sizes};

const THREADS: usize = 4;
/// Files that one thread takes at a time.
const TOGETHER: usize = 32;
/// After this long a file's owner is given up on.
const DEADLINE: Duration = Duration::from_secs(10);
/// The longest name of a job that is taken (`LUSTRE_JOBID_SIZE` is 32, NUL included).
const MAX_JOB: usize = 256;

/// What came of lookups.
pub type Found = Vec<(RequestKey, Option<Attributes>)>;

/// The threads that look at files.
pub struct Lookups(Pool<Owners>);

impl Lookups {
    /// Starts the threads.
    pub fn start(mount: CurrentMount, tell: impl Fn(Found) + Send + Sync + 'static) -> io::Result<Self> {
        let sizes = Sizes {
            name: "attributes",
            threads: THREADS,
            batch: TOGETHER,
            patience: Patience::SinceAsked(DEADLINE),
            remembered: (0, Duration::ZERO),
        };
        Pool::start(Owners(mount), sizes, tell).map(Self)
    }

    /// Begins to look; every key is answered within a bounded time. Never blocks for a file.
    pub fn look_up(&self, keys: Vec<RequestKey>, wanted: Wanted) {
        self.0.ask(keys.into_iter().map(|key| (key, wanted)).collect());
    }
}

struct Owners(CurrentMount);

impl Oracle for Owners {
    type Question = (RequestKey, Wanted);
    type Answer = Attributes;
    const SILENT: &'static str = "nothing is heard of whose files these are: they count as unknown";

    fn key(&(key, _): &Self::Question) -> RequestKey {
        key
    }

    /// A file's size can change between two requests: that is the usual reason for archiving it again.
    fn lasts(_attributes: &Attributes) -> bool {
        false
    }

    fn ask(&self, batch: &[Self::Question]) -> BTreeMap<Fid, Attributes> {
        let mut found = BTreeMap::new();
        for &(key, wanted) in batch {
            match attributes_of(&self.0, key, wanted) {
                Ok(attributes) => drop(found.insert(key.fid, attributes)),
                Err(error) => tracing::debug!(%key, "cannot see whose file it is: {error}"),
            }
        }
        found
    }
}

fn attributes_of(mount: &CurrentMount, key: RequestKey, wanted: Wanted) -> io::Result<Attributes> {
    let mount = mount.get();
    let path = by_fid(key.fid);
    let stat = rustix::fs::statat(mount.root(), path.as_str(), AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(Attributes {
        uid: stat.st_uid,
        gid: stat.st_gid,
        size: u64::try_from(stat.st_size).unwrap_or(0),
        job: if wanted.job { job_of(&mount.path().join(&path)) } else { None },
        project: if wanted.project { mount.project_of(key.fid)? } else { 0 },
    })
}

fn job_of(path: &std::path::Path) -> Option<Box<str>> {
    let mut buffer = [0u8; MAX_JOB];
    let len = rustix::fs::lgetxattr(path, "user.job", &mut buffer).ok()?;
    let name = buffer.get(..len)?;
    let end = name.iter().position(|&byte| byte == 0).unwrap_or(len);
    let name = std::str::from_utf8(&name[..end]).ok()?;
    (!name.is_empty()).then(|| name.into())
}
