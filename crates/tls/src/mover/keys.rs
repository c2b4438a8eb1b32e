//! Credentials that are reloaded when their files change.

use std::sync::Arc;

use rustls::ClientConfig;

use super::client::Credentials;
use super::files::{self, FileError, FileVersion};

/// The credential files, and the TLS configuration from their last valid content.
#[derive(Debug)]
pub struct Keys {
    credentials: Credentials,
    file_versions: Vec<FileVersion>,
    current: Option<Arc<ClientConfig>>,
}

impl Keys {
    /// Creates an empty cache. The files are read on first use.
    pub fn new(credentials: Credentials) -> Self {
        Self { credentials, file_versions: Vec::new(), current: None }
    }

    /// Returns the current TLS configuration, reloading the files if they have changed.
    ///
    /// If the changed files are invalid, for example in the middle of a renewal, the previous configuration
    /// stays in use and the error is passed to `on_error`.
    ///
    /// # Errors
    /// Fails if the files have never been loaded successfully.
    pub fn fresh(&mut self, on_error: impl FnOnce(&FileError)) -> Result<Arc<ClientConfig>, FileError> {
        // A version is the metadata by which a change of a file is detected. Take the versions before reading
        // the files, so that a change in between is detected on the next call.
        let file_versions: Vec<FileVersion> =
            self.credentials.files().into_iter().map(files::file_version).collect();
        if let Some(current) = &self.current
            && file_versions == self.file_versions
        {
            return Ok(Arc::clone(current));
        }

        // The versions of invalid files are stored too, so that each change is reported only once.
        match (self.credentials.load(), &self.current) {
            (Ok(config), _) => {
                let config = Arc::new(config);
                self.current = Some(Arc::clone(&config));
                self.file_versions = file_versions;
                Ok(config)
            }
            (Err(error), Some(current)) => {
                on_error(&error);
                self.file_versions = file_versions;
                Ok(Arc::clone(current))
            }
            (Err(error), None) => Err(error),
        }
    }
}
