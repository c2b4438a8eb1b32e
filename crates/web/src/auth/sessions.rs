//! Login sessions and login rate limiting.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use ring::hmac;

use super::{Account, digest, new_secret};
use crate::time::{DAY, HOUR};

/// A session expires after this time without a request.
const IDLE_TIMEOUT_SECONDS: u64 = 12 * HOUR;
/// A session expires this long after login, even if it is in use.
const MAX_SESSION_SECONDS: u64 = 30 * DAY;
/// Maximum number of sessions per account. At the limit, a new login ends the least recently used session.
const MAX_SESSIONS: usize = 256;

const ATTEMPT_WINDOW_SECONDS: u64 = 60;
const MAX_ATTEMPTS_PER_ADDRESS_AND_ACCOUNT: usize = 5;
const MAX_ATTEMPTS_PER_ADDRESS: usize = 20;
/// Higher than the limits per address, so that a single address cannot lock an account out.
const MAX_ATTEMPTS_PER_ACCOUNT: usize = 50;
const MAX_ATTEMPTS: usize = 1000;

struct Session {
    account: Account,
    begun: u64,
    used: u64,
}

impl Session {
    fn is_valid(&self, now: u64) -> bool {
        now < self.used + IDLE_TIMEOUT_SECONDS && now < self.begun + MAX_SESSION_SECONDS
    }
}

pub(crate) struct Sessions {
    /// The sessions, by the digest of their cookie.
    open: HashMap<String, Session>,
    key: hmac::Key,
}

impl Sessions {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self { open: HashMap::new(), key: hmac::Key::new(hmac::HMAC_SHA256, new_secret()?.as_bytes()) })
    }

    /// Starts a session and returns its cookie value.
    pub(crate) fn start_session(&mut self, account: Account, now: u64) -> io::Result<String> {
        self.open.retain(|_, session| session.is_valid(now));
        let own = self.open.iter().filter(|(_, session)| session.account.name == account.name);
        if own.clone().count() >= MAX_SESSIONS
            && let Some((idlest, _)) = own.min_by_key(|(_, session)| session.used)
        {
            self.open.remove(&idlest.clone());
        }
        let cookie = new_secret()?;
        self.open.insert(digest(&cookie), Session { account, begun: now, used: now });
        Ok(cookie)
    }

    /// Returns the session's account as it was at login, and marks the session as used.
    pub(crate) fn account(&mut self, cookie: &str, now: u64) -> Option<Account> {
        let session = self.open.get_mut(&digest(cookie)).filter(|session| session.is_valid(now))?;
        session.used = now;
        Some(session.account.clone())
    }

    pub(crate) fn end(&mut self, cookie: &str) {
        self.open.remove(&digest(cookie));
    }

    pub(crate) fn end_all_of(&mut self, name: &str) {
        self.open.retain(|_, session| session.account.name != name);
    }

    /// Returns the CSRF token for a credential, which is a session cookie or a user name from the proxy.
    pub(crate) fn form_token(&self, credential: &str) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(hmac::sign(&self.key, credential.as_bytes()))
    }
}

/// The unsuccessful login attempts of the last [`ATTEMPT_WINDOW_SECONDS`].
#[derive(Debug, Default)]
pub(crate) struct LoginLimits {
    attempts: Vec<LoginAttempt>,
}

#[derive(Debug)]
struct LoginAttempt {
    at: u64,
    /// `None` for a request through the proxy socket.
    address: Option<IpAddr>,
    name_digest: String,
}

impl LoginLimits {
    /// Records a login attempt before the password is checked. Returns false if a rate limit is exceeded.
    pub(crate) fn try_count_attempt(&mut self, address: Option<IpAddr>, name: &str, now: u64) -> bool {
        self.attempts.retain(|attempt| now.abs_diff(attempt.at) < ATTEMPT_WINDOW_SECONDS);

        let name_digest = digest(name);
        let from_address = self.attempts.iter().filter(|attempt| attempt.address == address);
        let on_account = self.attempts.iter().filter(|attempt| attempt.name_digest == name_digest);
        let from_address_on_account = on_account.clone().filter(|attempt| attempt.address == address);
        if from_address_on_account.count() >= MAX_ATTEMPTS_PER_ADDRESS_AND_ACCOUNT
            || from_address.count() >= MAX_ATTEMPTS_PER_ADDRESS
            || on_account.count() >= MAX_ATTEMPTS_PER_ACCOUNT
            || self.attempts.len() >= MAX_ATTEMPTS
        {
            return false;
        }

        self.attempts.push(LoginAttempt { at: now, address, name_digest });
        true
    }

    pub(crate) fn forget_attempts(&mut self, address: Option<IpAddr>, name: &str) {
        let name_digest = digest(name);
        self.attempts.retain(|attempt| attempt.address != address || attempt.name_digest != name_digest);
    }
}

#[cfg(test)]
mod tests {
    use super::super::Role;
    use super::*;

    #[test]
    fn sessions_expire() {
        let mut sessions = Sessions::new().unwrap();
        let [idle, busy] =
            [(); 2].map(|()| sessions.start_session(Account::new("anna", Role::Viewer).unwrap(), 0).unwrap());
        assert_ne!(sessions.form_token(&idle), sessions.form_token(&busy));
        assert!(sessions.account(&idle, IDLE_TIMEOUT_SECONDS).is_none());
        assert_eq!(
            (0..).map(|hours| hours * HOUR).find(|now| sessions.account(&busy, *now).is_none()),
            Some(MAX_SESSION_SECONDS)
        );
    }

    #[test]
    fn login_attempts_are_limited_without_locking_an_account_out() {
        let mut limits = LoginLimits::default();
        let from = |host: u8| Some(IpAddr::from([10, 0, 0, host]));
        assert_eq!((0..99).filter(|_| limits.try_count_attempt(from(1), "anna", 0)).count(), 5);
        assert_eq!(
            (0..99).filter(|name| limits.try_count_attempt(from(1), &name.to_string(), 0)).count(),
            15
        );
        assert_eq!((2..99).filter(|host| limits.try_count_attempt(from(*host), "anna", 0)).count(), 45);
        assert!(limits.try_count_attempt(from(1), "anna", 60));
    }
}
