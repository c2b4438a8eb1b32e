//! The errors of redis commands, and their classification.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long to wait at startup for a server that is loading its data.
const LOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between retries while the server is loading.
const LOAD_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum length of the description of an unexpected reply.
const MAX_SHOWN_CHARS: usize = 200;

#[allow(deprecated)]
type ReleasedValue = super::released::Value;

/// An error from a redis command.
#[derive(Debug, thiserror::Error)]
pub enum RedisError {
    /// A connection or protocol error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// An error reply from the server, such as `OOM command not allowed when used memory > 'maxmemory'.`
    #[error("{0}")]
    Refused(String),
    /// A reply of the wrong type for the command. Only the deprecated wrappers return this variant.
    #[error("unexpected reply from redis: {0:?}")]
    Unexpected(ReleasedValue),
}

impl RedisError {
    /// Returns the first word of an error reply, such as `OOM`, `LOADING` or `WRONGTYPE`.
    pub fn code(&self) -> Option<&str> {
        match self {
            Self::Refused(text) => text.split(' ').next(),
            _ => None,
        }
    }

    /// Returns whether the error makes the connection unusable.
    pub fn is_io_error(&self) -> bool {
        matches!(self, Self::Io(_))
    }
}

impl From<redis::RedisError> for RedisError {
    fn from(error: redis::RedisError) -> Self {
        if error.is_timeout() {
            return timed_out();
        }
        if let Some(cause) = io_cause(&error) {
            return Self::Io(match cause.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
                Some(tls) => io::Error::new(cause.kind(), tls.clone()),
                None => io::Error::new(cause.kind(), cause.to_string()),
            });
        }
        if error.kind() == redis::ErrorKind::Parse {
            return unexpected_reply(error);
        }
        match error.clone().into_server_errors().as_deref() {
            Some([(_, first), ..]) => Self::Refused(reply_text(first)),
            _ => Self::Io(io::Error::other(error.to_string())),
        }
    }
}

impl From<redis::ParsingError> for RedisError {
    fn from(error: redis::ParsingError) -> Self {
        unexpected_reply(error)
    }
}

/// Returns the I/O error that the `redis` crate has wrapped, if any.
fn io_cause(error: &redis::RedisError) -> Option<&io::Error> {
    let source = error.source()?;
    match source.downcast_ref::<Arc<dyn Error + Send + Sync>>() {
        Some(shared) => shared.downcast_ref(),
        None => source.downcast_ref(),
    }
}

/// Returns an error reply as the server sent it.
pub(super) fn reply_text(error: &redis::ServerError) -> String {
    match error.details() {
        Some(details) => format!("{} {details}", error.code()),
        None => error.code().to_owned(),
    }
}

/// Returns the error for a reply that cannot be parsed or has the wrong type.
pub(super) fn unexpected_reply(description: impl std::fmt::Display) -> RedisError {
    let shown: String = description.to_string().replace('\n', " ").chars().take(MAX_SHOWN_CHARS).collect();
    io::Error::new(io::ErrorKind::InvalidData, format!("unexpected reply from redis: {shown}")).into()
}

pub(super) fn timed_out() -> RedisError {
    io::Error::new(io::ErrorKind::TimedOut, "timed out waiting for a reply from redis").into()
}

pub(super) fn not_connected() -> RedisError {
    io::Error::from(io::ErrorKind::NotConnected).into()
}

/// Returns whether an error from connecting means that no server is running, as opposed to a server that
/// rejects this client.
pub fn nobody_listens(error: &RedisError) -> bool {
    matches!(error, RedisError::Io(error) if is_refusal(error))
}

pub(super) fn is_refusal(error: &io::Error) -> bool {
    // `NotFound` means that the Unix socket does not exist.
    matches!(error.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound)
}

/// Maps an error reply to `None`, for commands that the user may not be permitted to run. I/O errors are
/// passed on.
pub(super) fn if_allowed<T>(answer: Result<T, RedisError>) -> Result<Option<T>, RedisError> {
    answer.map(Some).or_else(|error| if error.is_io_error() { Err(error) } else { Ok(None) })
}

/// Returns whether an error means that the server is running but rejects writes, because its memory or disk
/// is full or because of replication. See `maxmemory`, `stop-writes-on-bgsave-error`, `replica-read-only` and
/// `min-replicas-to-write` in `redis.conf`.
pub fn rejects_writes(error: &RedisError) -> bool {
    matches!(error.code(), Some("OOM" | "MISCONF" | "READONLY" | "NOREPLICAS"))
}

/// Calls `ask`, and retries for a limited time while the server is still loading its data from disk.
///
/// # Errors
/// Returns the last error.
pub fn once_loaded<T>(mut ask: impl FnMut() -> Result<T, RedisError>) -> Result<T, RedisError> {
    let until = Instant::now() + LOAD_TIMEOUT;
    loop {
        match ask() {
            Err(error) if error.code() == Some("LOADING") && Instant::now() < until => {
                tracing::debug!("redis is loading its data");
                std::thread::sleep(LOAD_RETRY_INTERVAL);
            }
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loading_errors_are_retried() {
        let loading = || RedisError::Refused("LOADING Redis is loading the dataset in memory".into());
        let mut asked = 0;
        let answer = once_loaded(|| {
            asked += 1;
            if asked < 3 { Err(loading()) } else { Ok(asked) }
        });
        assert_eq!(answer.ok(), Some(3));
        let mut asked = 0;
        let refused: Result<(), _> = once_loaded(|| {
            asked += 1;
            Err(RedisError::Refused("WRONGPASS no".into()))
        });
        assert!(refused.is_err() && asked == 1);
    }

    #[test]
    fn errors_of_the_crate_keep_their_cause() {
        for reply in ["OOM command not allowed", "READONLY You can't write", "NOREPLICAS"] {
            let value = redis::parse_redis_value(format!("-{reply}\r\n").as_bytes()).unwrap();
            let error = RedisError::from(value.extract_error().unwrap_err());
            assert_eq!((error.to_string().as_str(), rejects_writes(&error)), (reply, true));
        }
        let converted = |kind| RedisError::from(redis::RedisError::from(io::Error::from(kind)));
        assert!(nobody_listens(&converted(io::ErrorKind::ConnectionRefused)));
        assert!(!nobody_listens(&converted(io::ErrorKind::ConnectionReset)));
        assert!(converted(io::ErrorKind::WouldBlock).to_string().contains("timed out"));
        let malformed = RedisError::from(redis::parse_redis_value(b"x\r\n").unwrap_err());
        assert!(malformed.is_io_error() && malformed.to_string().contains("unexpected reply"), "{malformed}");
    }
}
