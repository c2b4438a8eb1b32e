//! The etcd user of a manager, and its current token.

use std::path::Path;
use std::time::{Duration, Instant};

use coordinatool_ha_core::election::authentication;
use coordinatool_ha_core::election::etcd::Error;
use coordinatool_ha_model::config::EtcdUser;
use coordinatool_system::secret_file::{SecretFileError, read_secret};
use hyper::http::HeaderValue;
use parking_lot::Mutex;

/// The time after a failed authentication before the next attempt. Each attempt costs etcd a bcrypt hash.
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
#[error("cannot read {file}: {source} (cluster.etcd_password_file)")]
pub(super) struct PasswordFileError {
    file: String,
    source: SecretFileError,
}

/// Shared by all connections of a manager, so that a standby that becomes the leader already has a token.
#[derive(Debug)]
pub(super) struct Login {
    user: EtcdUser,
    /// Marked as sensitive, which hides it from `Debug` output.
    token: Mutex<Option<HeaderValue>>,
    last_failure: Mutex<Option<(Instant, Error)>>,
}

impl Login {
    /// Fails if the password file is unusable.
    pub(crate) fn new(user: EtcdUser) -> Result<Self, PasswordFileError> {
        password(&user)?;
        Ok(Self { user, token: Mutex::default(), last_failure: Mutex::default() })
    }

    pub(crate) fn token(&self) -> Option<HeaderValue> {
        self.token.lock().clone()
    }

    pub(crate) fn discard_token(&self) {
        *self.token.lock() = None;
    }

    /// Returns the URL path and the body of the request for a new token. The password file is read each time,
    /// so that a changed password needs no restart.
    pub(crate) async fn request(&self) -> Result<(&'static str, String), Error> {
        let recent_failure = self.last_failure.lock().clone().filter(|(at, _)| at.elapsed() < RETRY_DELAY);
        if let Some((_, error)) = recent_failure {
            return Err(error);
        }

        let user = self.user.clone();
        let read = tokio::task::spawn_blocking(move || password(&user)).await;
        let password = read.map_err(unavailable)?.map_err(unavailable)?;
        Ok(authentication::encode(&self.user.name, &password))
    }

    /// Handles etcd's response to [`Self::request`].
    pub(crate) fn answered(&self, response: &[u8]) -> Result<(), Error> {
        if authentication::is_disabled(response) {
            self.discard_token();
            return Ok(());
        }

        let token = authentication::decode(response)
            .and_then(|token| HeaderValue::try_from(token).map_err(unavailable));
        let mut token =
            token.inspect_err(|error| *self.last_failure.lock() = Some((Instant::now(), error.clone())))?;
        token.set_sensitive(true);
        *self.token.lock() = Some(token);
        Ok(())
    }
}

fn password(user: &EtcdUser) -> Result<String, PasswordFileError> {
    let file = &user.password_file;
    read_secret(Path::new(file)).map_err(|source| PasswordFileError { file: file.clone(), source })
}

fn unavailable(error: impl ToString) -> Error {
    Error::Unavailable(error.to_string())
}
