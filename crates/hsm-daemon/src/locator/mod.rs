//! Locators report which medium holds a request's data and which host can read it.
//!
//! Queries run on a small thread pool, with a timeout and a result cache. Any failure is reported to the
//! core, which then schedules the request without a location.

pub mod command;
pub mod http;
pub mod lines;
pub mod phobos;
mod phobos_sys;
pub mod settings;

use std::io;
use std::time::Duration;

use coordinatool_hsm_core::{LocateRequest, Located, Location};
use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_lustre::link::CurrentMount;
use coordinatool_lustre::mount::by_fid;
use lustreapi_sys::Fid;

use self::lines::{LocateQuery, Locations};
use self::settings::{LocatorKind, LocatorSettings};
use super::lookup_pool::{BatchTimeout, Pool, PoolConfig, Resolver};

/// Maximum number of cached locations.
const MAX_CACHED_LOCATIONS: usize = 100_000;
/// Number of unparsable locator responses to quote in the log.
const MAX_LOGGED_EXAMPLES: usize = 3;
/// Maximum length of an object id, in bytes.
const MAX_OID: usize = 4096;

/// The result for each request.
pub type Found = Vec<(RequestKey, Located)>;

/// Extra time after a query's own timeout before the pool treats it as hung.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(5);

/// Handle to the locator threads.
pub struct Locator(Pool<LocationResolver>);

impl Locator {
    /// Starts the threads. Object ids are read from extended attributes on `mount`.
    pub fn start(
        settings: LocatorSettings,
        mount: Option<CurrentMount>,
        on_result: impl Fn(Found) + Send + Sync + 'static,
    ) -> io::Result<Self> {
        tracing::info!(means = ?settings.means, "using a tape locator to select movers for restores");
        let sizes = PoolConfig {
            name: "locator",
            threads: settings.threads,
            batch: settings.batch,
            timeout: BatchTimeout::SinceStarted(settings.timeout + TIMEOUT_MARGIN),
            cache_capacity: MAX_CACHED_LOCATIONS,
            cache_lifetime: settings.cache,
        };
        let or_failed = |(key, located): (_, Option<Located>)| (key, located.unwrap_or(Located::Failed));
        let on_result = move |found: Vec<_>| on_result(found.into_iter().map(or_failed).collect());
        Pool::start(LocationResolver { settings, mount }, sizes, on_result).map(Self)
    }

    /// Queues queries without blocking. Every request gets a result. The pool does not limit the time spent
    /// waiting for a free thread; the core has its own timeout for that.
    pub fn locate(&self, requests: Vec<LocateRequest>) {
        self.0.look_up(requests);
    }
}

struct LocationResolver {
    settings: LocatorSettings,
    /// Used to read object ids.
    mount: Option<CurrentMount>,
}

impl Resolver for LocationResolver {
    type Query = LocateRequest;
    type Value = Located;
    const TIMEOUT_MESSAGE: &'static str =
        "the tape locator is not responding; the locations of these restores are treated as unknown";

    fn key(request: &LocateRequest) -> RequestKey {
        request.key
    }

    fn is_cacheable(answer: &Located) -> bool {
        matches!(answer, Located::At(_))
    }

    fn resolve(&self, batch: &[LocateRequest]) -> Locations {
        let queries: Vec<LocateQuery> = batch.iter().map(|request| self.query_for(request)).collect();
        let (locations, errors) = match self.call_locator(&queries) {
            Ok(response) => response,
            Err(error) => {
                tracing::warn!(requests = batch.len(), "the tape locator failed: {error}");
                return Locations::new();
            }
        };

        if !errors.is_empty() {
            let examples = errors[..errors.len().min(MAX_LOGGED_EXAMPLES)].join("; ");
            tracing::warn!(
                lines = errors.len(),
                "cannot parse some responses of the tape locator: {examples}"
            );
        }
        let missing = queries.iter().filter(|query| !locations.contains_key(&query.fid)).count();
        if missing > 0 {
            tracing::warn!(requests = missing, "the tape locator returned no location for some requests");
        }
        locations
    }
}

impl LocationResolver {
    fn query_for(&self, request: &LocateRequest) -> LocateQuery {
        let oid = match (&self.settings.xattr, &self.mount) {
            (Some(name), Some(mount)) => oid_of(mount, request.key.fid, name),
            _ => None,
        };
        LocateQuery {
            fid: request.key.fid,
            action: request.action.name(),
            archive_id: request.archive_id,
            focus: request.focus.clone(),
            oid,
            data: String::from_utf8_lossy(&request.data).trim_end_matches('\0').to_owned(),
        }
    }

    /// Returns the locations, and a message for each part of the response that is invalid.
    fn call_locator(&self, queries: &[LocateQuery]) -> io::Result<(Locations, Vec<String>)> {
        let timeout = self.settings.timeout;
        match &self.settings.means {
            LocatorKind::Command(argv) => {
                let (output, _) = command::run(argv, lines::write(queries), timeout)?;
                Ok(lines::read(&output))
            }
            LocatorKind::Phobos { library, copies } => {
                let argv = phobos::command(library, *copies)?;
                let (output, exit_code) = command::run(&argv, lines::write(queries), timeout)?;
                if exit_code == Some(i32::from(phobos::NO_LIBRARY)) {
                    tracing::warn!(
                        library,
                        "cannot use the Phobos library; restores are dispatched to any mover"
                    );
                    return Ok((anywhere(queries), Vec::new()));
                }
                Ok(lines::read(&output))
            }
            LocatorKind::Http(url) => post_queries(url, queries, timeout),
        }
    }
}

/// Returns locations that let any mover run the requests. The core may repeat a query that has failed, but it
/// treats these locations as a successful result.
fn anywhere(queries: &[LocateQuery]) -> Locations {
    queries.iter().map(|query| (query.fid, Located::At(Location::default()))).collect()
}

fn post_queries(
    url: &str,
    queries: &[LocateQuery],
    timeout: Duration,
) -> io::Result<(Locations, Vec<String>)> {
    let request = lines::write_json(queries).map_err(io::Error::other)?;
    let response = http::post(url, request, timeout)?;
    lines::read_json(&response).map_err(io::Error::other)
}

fn oid_of(mount: &CurrentMount, fid: Fid, name: &str) -> Option<String> {
    let path = mount.get().path().join(by_fid(fid));
    let mut buffer = vec![0u8; MAX_OID];
    let len = rustix::fs::lgetxattr(&path, name, &mut buffer[..]);
    let len = len
        .inspect_err(|error| tracing::debug!(%fid, "cannot read the extended attribute {name}: {error}"))
        .ok()?;
    Some(std::str::from_utf8(buffer.get(..len)?).ok()?.trim_end_matches('\0').to_owned())
}
