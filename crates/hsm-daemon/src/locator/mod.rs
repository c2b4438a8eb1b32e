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

use coordinatool_hsm_core::{Located, Location, Sought};
use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_lustre::link::CurrentMount;
use coordinatool_lustre::mount::by_fid;
use lustreapi_sys::Fid;

use self::lines::{Answers, Question};
use self::settings::{LocatorSettings, Means};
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
            cache: (MAX_CACHED_LOCATIONS, settings.cache),
        };
        let or_failed = |(key, located): (_, Option<Located>)| (key, located.unwrap_or(Located::Failed));
        let on_result = move |found: Vec<_>| on_result(found.into_iter().map(or_failed).collect());
        Pool::start(LocationResolver { settings, mount }, sizes, on_result).map(Self)
    }

    /// Queues queries without blocking. Every request gets a result. The pool does not limit the time spent
    /// waiting for a free thread; the core has its own timeout for that.
    pub fn locate(&self, sought: Vec<Sought>) {
        self.0.ask(sought);
    }
}

struct LocationResolver {
    settings: LocatorSettings,
    /// Used to read object ids.
    mount: Option<CurrentMount>,
}

impl Resolver for LocationResolver {
    type Question = Sought;
    type Answer = Located;
    const TIMEOUT_MESSAGE: &'static str =
        "the tape locator is not responding; the locations of these restores are treated as unknown";

    fn key(sought: &Sought) -> RequestKey {
        sought.key
    }

    fn is_cacheable(answer: &Located) -> bool {
        matches!(answer, Located::At(_))
    }

    fn ask(&self, batch: &[Sought]) -> Answers {
        let questions: Vec<Question> = batch.iter().map(|sought| question(self, sought)).collect();
        let settings = &self.settings;
        let timeout = self.settings.timeout;
        let run = |argv: &[String]| command::run(argv, lines::write(&questions), timeout);
        let read = |(text, _): (String, Option<i32>)| lines::read(&text);
        let answer: io::Result<(Answers, Vec<String>)> = match &settings.means {
            Means::Command(argv) => run(argv).map(read),
            Means::Phobos { library, copies } => {
                match phobos::command(library, *copies).and_then(|argv| run(&argv)) {
                    Ok((_, Some(code))) if code == i32::from(phobos::NO_LIBRARY) => {
                        tracing::warn!(
                            library,
                            "cannot use the Phobos library; restores are dispatched to any mover"
                        );
                        let nowhere = Located::At(Location::default());
                        return questions.iter().map(|question| (question.fid, nowhere.clone())).collect();
                    }
                    answer => answer.map(read),
                }
            }
            Means::Http(url) => lines::write_json(&questions)
                .map_err(io::Error::other)
                .and_then(|body| http::post(url, body, timeout))
                .and_then(|body| lines::read_json(&body).map_err(io::Error::other)),
        };
        match answer {
            Ok((answers, bad)) => {
                if !bad.is_empty() {
                    let examples = bad[..bad.len().min(MAX_LOGGED_EXAMPLES)].join("; ");
                    tracing::warn!(
                        lines = bad.len(),
                        "cannot parse some responses of the tape locator: {examples}"
                    );
                }
                let missing =
                    questions.iter().filter(|question| !answers.contains_key(&question.fid)).count();
                if missing > 0 {
                    tracing::warn!(
                        requests = missing,
                        "the tape locator returned no location for some requests"
                    );
                }
                answers
            }
            Err(error) => {
                tracing::warn!(requests = batch.len(), "the tape locator failed: {error}");
                Answers::new()
            }
        }
    }
}

fn question(resolver: &LocationResolver, sought: &Sought) -> Question {
    let xattr = resolver.settings.xattr.as_deref();
    let oid =
        xattr.zip(resolver.mount.as_ref()).and_then(|(name, mount)| oid_of(mount, sought.key.fid, name));
    Question {
        fid: sought.key.fid,
        action: sought.action.name(),
        archive_id: sought.archive_id,
        focus: sought.focus.clone(),
        oid,
        data: String::from_utf8_lossy(&sought.data).trim_end_matches('\0').to_owned(),
    }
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
