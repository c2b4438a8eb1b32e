//! Functions of earlier releases that the daemon no longer calls, but that must keep working. The crate
//! `coordinatool` has the types' names from those releases.

use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_config::KeySet;
use coordinatool_config::keys::{AccessKey, LocalSocketKey, TlsKey};
use coordinatool_hsm_core::config::Limits;
use coordinatool_hsm_core::{ConnId, Coordinator, OperatorCommand, OperatorReply};
use coordinatool_hsm_protocol::message::Message;
use coordinatool_http::access::Access;
use coordinatool_lustre::tunables::Tunables;

use crate::config::ValueError;
use crate::config::work_limits;
use crate::handle::{CoreHandle, Stopping};
use crate::reconcile::Reconciler;
use crate::security::settings::SecuritySettings;
use crate::security::{Policy, Principal};
use crate::shell::{PeerMessage, Shell};

impl Shell {
    /// The name of [`Self::receive`] in earlier releases.
    pub fn hear(&self, conn: ConnId, next: impl FnMut() -> Option<PeerMessage>) -> Option<Message> {
        self.receive(conn, next)
    }

    /// The name of [`Self::query`] in earlier releases.
    pub fn look<R>(&self, query: impl FnOnce(&Coordinator, Now) -> R) -> R {
        self.query(query)
    }
}

impl CoreHandle {
    /// The name of [`Self::query`] in earlier releases.
    pub async fn look<R: Send + 'static>(
        &self,
        query: impl FnOnce(&Coordinator, Now) -> R + Send + 'static,
    ) -> Result<R, Stopping> {
        self.query(query).await
    }

    /// The name of [`Self::execute`] in earlier releases.
    pub async fn order(&self, who: String, command: OperatorCommand) -> Result<OperatorReply, Stopping> {
        self.execute(who, command).await
    }
}

impl Reconciler {
    /// Records the MDTs' tunables, and returns the shortest request timeout.
    pub fn learn(&self, found: &Tunables) -> Option<Duration> {
        self.record_tunables(found, self.registration_state())
    }
}

impl Policy {
    /// Returns the access of a principal.
    ///
    /// # Errors
    /// Returns the reason if the principal has no access at all.
    pub fn access(&self, principal: &Principal) -> Result<Access, String> {
        self.access_of(principal).map_err(|denied| denied.to_string())
    }
}

impl SecuritySettings {
    /// Parses a key. Returns `None` if it is not a security key.
    pub fn set(&mut self, key: &str, value: &str, place: &str) -> Option<Result<(), String>> {
        let result: Result<(), ValueError> = if let Some(parsed) = TlsKey::parse(key, value) {
            parsed.map_err(Into::into).and_then(|key| self.set_tls_key(key, place))
        } else if let Some(parsed) = AccessKey::parse(key, value) {
            parsed.map_err(Into::into).and_then(|key| self.set_access_key(key, place))
        } else {
            LocalSocketKey::parse(key, value)?.map_err(Into::into).map(|key| self.local.set(key))
        };
        Some(result.map_err(|error| error.to_string()))
    }
}

/// Parses `limit_mover ID ...` and adds it to `limits`.
pub fn limit_mover(value: &str, limits: &mut Limits) -> Result<(), String> {
    work_limits::add_mover_limit(value, limits).map_err(|error| error.to_string())
}

/// Parses `limit_hint NAME=VALUE ...` and adds it to `limits`.
pub fn limit_hint(value: &str, limits: &mut Limits) -> Result<(), String> {
    work_limits::add_hint_limit(value, limits).map_err(|error| error.to_string())
}

/// Parses `limit_user UID ...` and adds it to `limits`.
pub fn limit_user(value: &str, limits: &mut Limits) -> Result<(), String> {
    work_limits::add_user_limit(value, limits).map_err(|error| error.to_string())
}
