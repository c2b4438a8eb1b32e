//! Blocking requests with retries. All keys are relative to the destination's prefix.

use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_archive::{Control, Error, Result};
use object_store::aws::AwsCredentialProvider;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::{Attributes as Headers, GetOptions, ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use rustls::ClientConfig;

use crate::failure::{Attempt, if_found};
use crate::keys::{self, Key};
use crate::session::Session;
use crate::settings::Settings;
use crate::{credentials, transport};

/// The first retry is immediate, because its usual cause is an idle connection that the server has closed.
const SECOND_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);
const BRIEF_RETRY_TIME: Duration = Duration::from_secs(2);
/// Each holds five file descriptors.
const MAX_IDLE_SESSIONS: usize = 64;
/// Side objects hold a path or an extended attribute, which Linux limits to this size.
const MAX_SMALL_OBJECT_BYTES: u64 = 64 << 10;

/// How long transient failures are retried.
#[derive(Clone, Copy)]
pub enum Retry<'a> {
    /// Giving up loses little work, and lets a restore use the other destination.
    Briefly,
    /// For the configured timeout after the first failure, unless the request is cancelled.
    Transfer(&'a Control),
}

pub struct Listed {
    pub key: String,
    pub size: u64,
    /// In seconds since 1970.
    pub modified: i64,
}

pub struct Object {
    pub size: u64,
    pub headers: Headers,
    pub content: Option<Vec<u8>>,
}

pub struct Client {
    pub settings: Settings,
    tls: Arc<ClientConfig>,
    credentials: AwsCredentialProvider,
    idle_sessions: Mutex<Vec<Session>>,
}

impl Client {
    pub fn new(settings: Settings) -> std::result::Result<Self, String> {
        let tls = transport::tls_config(settings.ca.as_deref())?;
        let credentials = credentials::provider(&settings, &tls)?;
        Ok(Self { settings, tls, credentials, idle_sessions: Mutex::default() })
    }

    /// Repeats `work` with exponential back-off. `verb` and `key` describe it in messages.
    pub fn call<T>(
        &self,
        retry: Retry<'_>,
        verb: &str,
        key: &str,
        mut work: impl AsyncFnMut(&Session) -> Attempt<T>,
    ) -> Result<T> {
        let (control, mut deadline) = match retry {
            Retry::Briefly => (None, Some(Instant::now() + BRIEF_RETRY_TIME)),
            Retry::Transfer(control) => (Some(control), None),
        };
        let mut delay = Duration::ZERO;
        loop {
            let failure = match self.with_session(|session| session.run(control, work(session))) {
                Ok(value) => return Ok(value),
                Err(failure) => failure,
            };
            let operation = format!("{verb} {}", self.settings.location(key));
            let now = Instant::now();
            if !failure.is_transient() || now + delay > *deadline.get_or_insert(now + self.settings.timeout) {
                return Err(failure.into_error(&operation));
            }
            tracing::debug!("cannot {operation}: {failure}; retrying");
            let with_jitter = delay * (50 + keys::random() % 50) / 100;
            match control {
                Some(control) => control.sleep(with_jitter)?,
                None => std::thread::sleep(with_jitter),
            }
            delay = (delay * 2).clamp(SECOND_RETRY_DELAY, MAX_RETRY_DELAY);
        }
    }

    fn with_session<T>(&self, work: impl FnOnce(&Session) -> Attempt<T>) -> Attempt<T> {
        let idle = self.idle_sessions.lock().pop();
        let session = idle.map_or_else(|| Session::new(&self.settings, &self.tls, &self.credentials), Ok)?;
        let result = work(&session);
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

    /// Makes a copy visible through `work`. If only the response was lost, the object is not written again.
    pub fn publish(
        &self,
        key: Key,
        control: &Control,
        work: impl AsyncFn(&Session) -> Attempt<()>,
    ) -> Result<()> {
        let key = key.to_string();
        let mut is_retry = false;
        self.call(Retry::Transfer(control), "write", &key, async |session| {
            if is_retry && if_found(session.store.head(&self.settings.path(&key)).await)?.is_some() {
                return Ok(());
            }
            is_retry = true;
            work(session).await
        })
    }

    /// Lists the objects that start with `start` and sort after `after`. Pages are requested as needed.
    pub fn list<'a>(
        &'a self,
        start: &'a str,
        after: Option<String>,
    ) -> impl Iterator<Item = Result<Listed>> + 'a {
        let offset = after.map(|key| format!("{}{key}", self.settings.prefix));
        let mut next = Some(PaginatedListOptions { offset, ..Default::default() });
        let pages = std::iter::from_fn(move || {
            Some(match self.list_page(start, &next.take()?) {
                Ok((objects, page_token)) => {
                    next = page_token
                        .is_some()
                        .then(|| PaginatedListOptions { page_token, ..Default::default() });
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
        let page = self.call(Retry::Briefly, "list", start, async |session| {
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
    pub fn head(&self, key: &str) -> Result<Object> {
        self.call(Retry::Briefly, "look up", key, async |session| {
            let options = GetOptions { head: true, ..Default::default() };
            let found = session.store.get_opts(&self.settings.path(key), options).await?;
            Ok(Object { size: found.meta.size, headers: found.attributes, content: None })
        })
    }

    /// Returns a small object with its content.
    pub fn get(&self, key: &str) -> Result<Option<Object>> {
        self.call(Retry::Briefly, "read", key, async |session| {
            let Some(found) = if_found(session.store.get(&self.settings.path(key)).await)? else {
                return Ok(None);
            };
            let size = found.meta.size;
            if size > MAX_SMALL_OBJECT_BYTES {
                let message = format!("{} is unexpectedly large: {size} bytes", self.settings.location(key));
                return Err(Error::Other { errno: libc::EFBIG, message }.into());
            }
            let headers = found.attributes.clone();
            Ok(Some(Object { size, headers, content: Some(found.bytes().await?.to_vec()) }))
        })
    }

    /// Like [`Self::head`], for an object that may not exist.
    pub fn head_if_found(&self, key: &str) -> Result<Option<Object>> {
        self.call(Retry::Briefly, "look up", key, async |session| {
            let options = object_store::GetOptions { head: true, ..Default::default() };
            let found = if_found(session.store.get_opts(&self.settings.path(key), options).await)?;
            Ok(found.map(|found| Object { size: found.meta.size, headers: found.attributes, content: None }))
        })
    }

    pub fn content(&self, key: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.get(key)?.and_then(|object| object.content))
    }

    pub fn put(&self, retry: Retry<'_>, key: &str, content: &[u8]) -> Result<()> {
        self.call(retry, "write", key, async |session| {
            session.store.put(&self.settings.path(key), content.to_vec().into()).await?;
            Ok(())
        })
    }

    pub fn delete(&self, key: &str) -> Result<()> {
        self.call(Retry::Briefly, "delete", key, async |session| {
            if_found(session.store.delete(&self.settings.path(key)).await).map(drop)
        })
    }
}
