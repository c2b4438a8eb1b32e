//! Looks up the owner, size, job and project of the files that requests refer to.
//!
//! `stat` blocks while the file's MDT is unavailable, so lookups run on dedicated threads. A lookup that
//! times out reports the attributes as unknown.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use coordinatool_hsm_core::{Attributes, WantedAttributes};
use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_lustre::link::CurrentMount;
use coordinatool_lustre::mount::by_fid;
use lustreapi_sys::Fid;
use rustix::fs::AtFlags;

use super::lookup_pool::{BatchTimeout, Pool, PoolConfig, Resolver};

const THREADS: usize = 4;
/// Number of files that a thread looks up in one batch.
const BATCH_SIZE: usize = 32;
/// After this time the attributes of a file are reported as unknown.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum accepted length of a job name (`LUSTRE_JOBID_SIZE` is 32, including the NUL).
const MAX_JOB_NAME_BYTES: usize = 256;

/// Lookup results. `None` means that the attributes are unknown.
pub type Found = Vec<(RequestKey, Option<Attributes>)>;

/// A thread pool that looks up file attributes.
pub struct Lookups(Pool<AttributeResolver>);

impl Lookups {
    /// Starts the threads, which pass their results to `on_result`.
    pub fn start(mount: CurrentMount, on_result: impl Fn(Found) + Send + Sync + 'static) -> io::Result<Self> {
        let config = PoolConfig {
            name: "attributes",
            threads: THREADS,
            batch: BATCH_SIZE,
            timeout: BatchTimeout::SinceQueued(LOOKUP_TIMEOUT),
            cache_capacity: 0,
            cache_lifetime: Duration::ZERO,
        };
        Pool::start(AttributeResolver(mount), config, on_result).map(Self)
    }

    /// Queues lookups without blocking. Every key gets a result within a bounded time.
    pub fn look_up(&self, keys: Vec<RequestKey>, wanted: WantedAttributes) {
        self.0.look_up(keys.into_iter().map(|key| (key, wanted)).collect());
    }
}

struct AttributeResolver(CurrentMount);

impl Resolver for AttributeResolver {
    type Query = (RequestKey, WantedAttributes);
    type Value = Attributes;
    const TIMEOUT_MESSAGE: &'static str =
        "file owner lookup timed out; treating the owners of these requests as unknown";

    fn key(&(key, _): &Self::Query) -> RequestKey {
        key
    }

    /// Attributes are never cached: a file's size can change between two requests, which is the usual reason
    /// to archive it again.
    fn is_cacheable(_attributes: &Attributes) -> bool {
        false
    }

    fn resolve(&self, batch: &[Self::Query]) -> BTreeMap<Fid, Attributes> {
        let mut found = BTreeMap::new();
        for &(key, wanted) in batch {
            match attributes_of(&self.0, key, wanted) {
                Ok(attributes) => drop(found.insert(key.fid, attributes)),
                Err(error) => tracing::debug!(%key, "cannot look up the file's owner: {error}"),
            }
        }
        found
    }
}

fn attributes_of(mount: &CurrentMount, key: RequestKey, wanted: WantedAttributes) -> io::Result<Attributes> {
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
    let mut buffer = [0u8; MAX_JOB_NAME_BYTES];
    let len = rustix::fs::lgetxattr(path, "user.job", &mut buffer).ok()?;
    let name = buffer.get(..len)?;
    let end = name.iter().position(|&byte| byte == 0).unwrap_or(len);
    let name = std::str::from_utf8(&name[..end]).ok()?;
    if name.is_empty() { None } else { Some(name.into()) }
}
