//! Blocking requests with retries. All keys are relative to the destination's prefix.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_archive::{Control, Error, Readiness, Result};
use futures_util::TryStreamExt;
use hyper::{Method, StatusCode};
use object_store::aws::AwsCredentialProvider;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::{Attributes as Headers, GetResult, ObjectStoreExt, PutPayload};
use parking_lot::Mutex;
use rustls::ClientConfig;

use crate::cold::StorageState;
use crate::credentials::CredentialsError;
use crate::evidence::{Digester, Digests, Receipt};
use crate::failure::{AttemptResult, Failure, if_found};
use crate::request::{S3Request, receipt_of};
use crate::session::Session;
use crate::settings::{OldVersions, Settings, SettingsError};
use crate::tls::TlsError;
use crate::versions::{self, Versions};
use crate::{credentials, metadata, tls};
use coordinatool_archive::bucket::Listed;

/// The delay before the second retry. The first retry has no delay, because the first failure is usually
/// caused by an idle connection that the server has closed.
const SECOND_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);
const BRIEF_RETRY_TIME: Duration = Duration::from_secs(2);
/// The limit on idle sessions. Each holds five file descriptors.
const MAX_IDLE_SESSIONS: usize = 64;
/// Side objects hold a path or an extended attribute, which Linux limits to this size.
const MAX_SMALL_OBJECT_BYTES: u64 = 64 << 10;

/// How long transient failures are retried.
#[derive(Clone, Copy)]
pub(crate) enum Retry<'a> {
    /// Retry only for a short time. Giving up loses little work, and lets a restore use the other
    /// destination.
    Briefly,
    /// Retry until the configured timeout has passed since the first failure, or until the HSM request is
    /// cancelled.
    Transfer(&'a Control),
}

impl<'a> Retry<'a> {
    /// Returns the handle through which the HSM request can be cancelled.
    fn control(self) -> Option<&'a Control> {
        match self {
            Self::Briefly => None,
            Self::Transfer(control) => Some(control),
        }
    }
}

/// The growing delays between the attempts of a request.
#[derive(Default)]
pub(crate) struct BackOff(Duration);

impl BackOff {
    pub(crate) fn next_delay(&mut self) -> Duration {
        let with_jitter = self.0 * (50 + random() % 50) / 100;
        self.0 = (self.0 * 2).clamp(SECOND_RETRY_DELAY, MAX_RETRY_DELAY);
        with_jitter
    }
}

pub(crate) fn random() -> u32 {
    RandomState::new().hash_one(()) as u32
}

pub(crate) struct Object {
    pub size: u64,
    pub etag: Option<String>,
    pub headers: Headers,
    pub state: StorageState,
    pub content: Option<Vec<u8>>,
}

impl Object {
    fn without_content(response: &GetResult) -> Self {
        let headers = response.attributes.clone();
        let state: StorageState = response.extensions.get().copied().unwrap_or_default();

        // Ceph reports the length 0 for an object in its cloud tier (`write_cloud_tier` in rgw_sal_rados.cc).
        let size = match metadata::uploaded_length(&headers) {
            Some(uploaded) if response.meta.size == 0 && state.readiness != Readiness::Online => uploaded,
            _ => response.meta.size,
        };
        Self { size, etag: response.meta.e_tag.clone(), headers, state, content: None }
    }
}

pub(crate) struct Client {
    pub settings: Settings,
    tls: Arc<ClientConfig>,
    credentials: AwsCredentialProvider,
    idle_sessions: Mutex<Vec<Session>>,
}

/// Why a destination or a bucket test cannot be set up. Finding these errors needs no server.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("invalid S3 destination: {0}")]
    InvalidDestination(#[source] SettingsError),
    /// An invalid URL in a bucket test. The message omits the destination, because the test's report already
    /// names it.
    #[error(transparent)]
    InvalidUrl(SettingsError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
}

impl Client {
    pub(crate) fn new(settings: Settings) -> std::result::Result<Self, OpenError> {
        let tls = tls::client_config(settings.ca.as_deref())?;
        let credentials = credentials::provider(&settings, &tls)?;
        Ok(Self { settings, tls, credentials, idle_sessions: Mutex::default() })
    }

    /// Runs `work`, and repeats it with exponential back-off after a transient failure, until the time limit
    /// of `retry`. Blocks meanwhile. `verb` and `key` only describe the work in messages.
    pub(crate) fn call_with_retries<T>(
        &self,
        retry: Retry<'_>,
        verb: &str,
        key: &str,
        mut work: impl AsyncFnMut(&Session) -> AttemptResult<T>,
    ) -> Result<T> {
        // The time limit of a transfer starts at its first failure, because the transfer itself can take
        // longer.
        let mut deadline = match retry {
            Retry::Briefly => Some(Instant::now() + BRIEF_RETRY_TIME),
            Retry::Transfer(_) => None,
        };
        let control = retry.control();

        let mut back_off = BackOff::default();
        loop {
            let failure = match self.call_once(control, &mut work) {
                Ok(value) => return Ok(value),
                Err(failure) => failure,
            };

            // Give up if a retry cannot help, or would start after the deadline.
            let operation = format!("{verb} {}", self.settings.location(key));
            let now = Instant::now();
            let deadline = *deadline.get_or_insert(now + self.settings.timeout);
            let delay = back_off.next_delay();
            if !failure.is_transient() || now + delay > deadline {
                return Err(failure.into_error(&operation));
            }

            tracing::debug!("cannot {operation}: {failure}; retrying");
            // A cancel of the HSM request interrupts the wait.
            match control {
                Some(control) => control.sleep(delay)?,
                None => std::thread::sleep(delay),
            }
        }
    }

    /// Runs `work` once.
    pub(crate) fn call_once<T>(
        &self,
        control: Option<&Control>,
        work: impl AsyncFnOnce(&Session) -> AttemptResult<T>,
    ) -> AttemptResult<T> {
        self.with_session(|session| session.run(control, work(session)))
    }

    fn with_session<T>(&self, work: impl FnOnce(&Session) -> AttemptResult<T>) -> AttemptResult<T> {
        let idle = self.idle_sessions.lock().pop();
        let session = idle.map_or_else(|| Session::new(&self.settings, &self.tls, &self.credentials), Ok)?;
        let result = work(&session);

        // Only a session that has just succeeded is kept for the next request.
        let mut idle = self.idle_sessions.lock();
        if result.is_ok() && idle.len() < MAX_IDLE_SESSIONS {
            idle.push(session);
            return result;
        }

        if result.as_ref().is_err_and(|failure| failure.is_transient()) {
            // After a restart of the server all connections are dead, and each would use up one retry.
            idle.drain(..).for_each(Session::close);
        }
        session.close();
        result
    }

    /// Lists the objects that start with `start` and sort after `after`. Pages are requested as needed.
    pub(crate) fn list(
        &self,
        start: impl AsRef<str>,
        after: Option<String>,
    ) -> impl Iterator<Item = Result<Listed>> {
        let offset = after.map(|key| format!("{}{key}", self.settings.prefix));
        let mut next = Some(PaginatedListOptions { offset, ..Default::default() });
        let pages = std::iter::from_fn(move || {
            Some(match self.list_page(start.as_ref(), &next.take()?) {
                Ok((objects, page_token)) => {
                    if page_token.is_some() {
                        next = Some(PaginatedListOptions { page_token, ..Default::default() });
                    }
                    objects.into_iter().map(Ok).collect()
                }
                Err(error) => vec![Err(error)],
            })
        });
        pages.flatten()
    }

    fn list_page(
        &self,
        start: &str,
        options: &PaginatedListOptions,
    ) -> Result<(Vec<Listed>, Option<String>)> {
        let prefix = &self.settings.prefix;
        let page = self.call_with_retries(Retry::Briefly, "list", start, async |session| {
            Ok(session.store.list_paginated(Some(&format!("{prefix}{start}")), options.clone()).await?)
        })?;
        let objects = page.result.objects.iter().filter_map(|object| {
            let key = object.location.as_ref().strip_prefix(prefix).filter(|key| key.starts_with(start))?;
            Some(Listed {
                key: key.to_owned(),
                size: object.size,
                modified: object.last_modified.timestamp(),
            })
        });
        Ok((objects.collect(), page.page_token.filter(|token| !token.is_empty())))
    }

    /// Returns an object without its content.
    pub(crate) fn head(&self, key: &str) -> Result<Object> {
        self.call_with_retries(Retry::Briefly, "look up", key, async |session| {
            let found = session.head(&self.settings.path(key)).await?;
            Ok(Object::without_content(&found))
        })
    }

    /// Returns a small object with its content.
    pub(crate) fn get(&self, key: &str) -> Result<Option<Object>> {
        self.get_up_to(Retry::Briefly, key, MAX_SMALL_OBJECT_BYTES)
    }

    /// Returns an object with its content. Fails if it is larger than `max_bytes`.
    pub(crate) fn get_up_to(&self, retry: Retry<'_>, key: &str, max_bytes: u64) -> Result<Option<Object>> {
        self.call_with_retries(retry, "read", key, async |session| {
            let Some(found) = if_found(session.store.get(&self.settings.path(key)).await)? else {
                return Ok(None);
            };
            let size = found.meta.size;
            if size > max_bytes {
                let message = format!("{} is unexpectedly large: {size} bytes", self.settings.location(key));
                return Err(Error::Other { errno: libc::EFBIG, message }.into());
            }
            let object = Object::without_content(&found);
            Ok(Some(Object { content: Some(found.bytes().await?.to_vec()), ..object }))
        })
    }

    /// Like [`Self::head`], for an object that may not exist.
    pub(crate) fn head_if_found(&self, key: &str) -> Result<Option<Object>> {
        self.call_with_retries(Retry::Briefly, "look up", key, async |session| {
            let found = if_found(session.head(&self.settings.path(key)).await)?;
            Ok(found.as_ref().map(Object::without_content))
        })
    }

    pub(crate) fn content(&self, key: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.get(key)?.and_then(|object| object.content))
    }

    pub(crate) fn put(&self, retry: Retry<'_>, key: &str, content: &[u8]) -> Result<()> {
        self.put_object(retry, key, &content.to_vec().into(), &Headers::new())
    }

    /// Writes an object with one request. Succeeds only on evidence that the server holds these bytes.
    ///
    /// A retry always sends the data again, because a server can keep the start of a broken upload. A failure
    /// deletes nothing, because another mover may have written the same key since.
    pub(crate) fn put_object(
        &self,
        retry: Retry<'_>,
        key: &str,
        data: &PutPayload,
        headers: &Headers,
    ) -> Result<()> {
        let digests = Digests::of(data);
        let request = S3Request::to_object(&self.settings, Method::PUT, key, "")
            .creating(headers)
            .with_data(data.content_length() as u64, &digests);

        self.call_with_retries(retry, "write", key, async |session| {
            let receipt = receipt_of(&request.send(session, data.clone()).await?)?;
            if receipt.confirms(&Receipt::expected_for(&digests))
                || self.read_back(session, key).await? == digests
            {
                return Ok(());
            }
            Err(Failure::transport("the server has stored bytes that differ from those that the mover sent"))
        })
    }

    /// Writes a small object unless it exists. A server that ignores `If-None-Match` overwrites it.
    pub(crate) fn put_if_missing(&self, key: &str, content: &[u8]) -> Result<()> {
        let data = PutPayload::from(content.to_vec());
        let request = S3Request::to_object(&self.settings, Method::PUT, key, "")
            .creating(&Headers::new())
            .header("if-none-match", "*")
            .with_data(content.len() as u64, &Digests::of(&data));

        let is_supported =
            self.call_with_retries(Retry::Briefly, "write", key, async |session| {
                match request.send(session, data.clone()).await {
                    Ok(_) | Err(Failure::Response { status: StatusCode::PRECONDITION_FAILED, .. }) => {
                        Ok(true)
                    }
                    Err(Failure::Response { status: StatusCode::NOT_IMPLEMENTED, .. }) => Ok(false),
                    Err(failure) => Err(failure),
                }
            })?;
        if is_supported { Ok(()) } else { self.put(Retry::Briefly, key, content) }
    }

    async fn read_back(&self, session: &Session, key: &str) -> AttemptResult<Digests> {
        let mut body = session.store.get(&self.settings.path(key)).await?.into_stream();
        let mut digester = Digester::new();
        while let Some(chunk) = body.try_next().await? {
            digester.add(&chunk);
        }
        Ok(digester.finish())
    }

    pub(crate) fn delete(&self, key: &str) -> Result<()> {
        if self.settings.old_versions == OldVersions::Delete {
            match versions::delete_all(self, key)? {
                Versions::Deleted => return Ok(()),
                Versions::Protected(error) => {
                    tracing::warn!(
                        "{error}; hiding the object behind a delete marker instead, which frees no space"
                    )
                }
            }
        }

        self.call_with_retries(Retry::Briefly, "delete", key, async |session| {
            if_found(session.store.delete(&self.settings.path(key)).await).map(drop)
        })
    }
}
