//! Who is logged in, and who has tried too often.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use ring::hmac;

use super::{Account, digest, new_secret};
use crate::time::{DAY, HOUR};

/// A login ends after so many seconds without a request, and in any case.
const IDLE: u64 = 12 * HOUR;
const LIFETIME: u64 = 30 * DAY;
/// Logins of one account; the one that was idle for longest makes room.
const MAX_SESSIONS: usize = 256;

struct Session {
    account: Account,
    begun: u64,
    used: u64,
}

impl Session {
    fn is_valid(&self, now: u64) -> bool {
        now < self.used + IDLE && now < self.begun + LIFETIME
    }
}

pub struct Sessions {
    /// By the digest of the cookie.
    open: HashMap<String, Session>,
    key: hmac::Key,
}

impl Sessions {
    pub fn new() -> io::Result<Self> {
        Ok(Self { open: HashMap::new(), key: hmac::Key::new(hmac::HMAC_SHA256, new_secret()?.as_bytes()) })
    }

    /// Logs somebody in. Returns the cookie.
    pub fn begin(&mut self, account: Account, now: u64) -> io::Result<String> {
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

    /// The account as it was at the login.
    pub fn account(&mut self, cookie: &str, now: u64) -> Option<Account> {
        let session = self.open.get_mut(&digest(cookie)).filter(|session| session.is_valid(now))?;
        session.used = now;
        Some(session.account.clone())
    }

    pub fn end(&mut self, cookie: &str) {
        self.open.remove(&digest(cookie));
    }

    /// For the forms of who has this cookie, or this name at the proxy.
    pub fn form_token(&self, credential: &str) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(hmac::sign(&self.key, credential.as_bytes()))
    }
}

/// The attempts of the last minute that have not succeeded: when, from where, and the digest of the name.
#[derive(Debug, Default)]
pub struct LoginLimits(Vec<(u64, Option<IpAddr>, String)>);

impl LoginLimits {
    /// Counts an attempt before its password is looked at, unless there were too many. One address cannot lock a name out.
    pub fn admit(&mut self, from: Option<IpAddr>, name: &str, now: u64) -> bool {
        self.0.retain(|(at, ..)| now.abs_diff(*at) < 60);
        let name = digest(name);
        let of_address = self.0.iter().filter(|attempt| attempt.1 == from);
        let admitted = of_address.clone().filter(|attempt| attempt.2 == name).count() < 5
            && of_address.count() < 20
            && self.0.iter().filter(|attempt| attempt.2 == name).count() < 50
            && self.0.len() < 1000;
        self.0.extend(admitted.then_some((now, from, name)));
        admitted
    }

    pub fn succeeded(&mut self, from: Option<IpAddr>, name: &str) {
        let name = digest(name);
        self.0.retain(|attempt| attempt.1 != from || attempt.2 != name);
    }
}

#[cfg(test)]
mod tests {
    use super::super::Role;
    use super::*;

    #[test]
    fn logins_end() {
        let mut sessions = Sessions::new().unwrap();
        let [idle, busy] =
            [(); 2].map(|()| sessions.begin(Account::new("anna", Role::Reader).unwrap(), 0).unwrap());
        assert_ne!(sessions.form_token(&idle), sessions.form_token(&busy));
        assert!(sessions.account(&idle, IDLE).is_none());
        assert_eq!(
            (0..).map(|hours| hours * HOUR).find(|now| sessions.account(&busy, *now).is_none()),
            Some(LIFETIME)
        );
    }

    #[test]
    fn guessing_is_slow_and_locks_nobody_out() {
        let mut limits = LoginLimits::default();
        let from = |host: u8| Some(IpAddr::from([10, 0, 0, host]));
        assert_eq!((0..99).filter(|_| limits.admit(from(1), "anna", 0)).count(), 5);
        assert_eq!((0..99).filter(|name| limits.admit(from(1), &name.to_string(), 0)).count(), 15);
        assert_eq!((2..99).filter(|host| limits.admit(from(*host), "anna", 0)).count(), 45);
        assert!(limits.admit(from(1), "anna", 60));
    }
}
