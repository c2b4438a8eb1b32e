//! The end of a certificate's validity.

use std::time::{Duration, SystemTime};

use super::peer::Facts;

const SECONDS_PER_DAY: u64 = 86_400;
/// A warning is raised when a certificate expires within this time.
const WARNING_PERIOD: Duration = Duration::from_secs(30 * SECONDS_PER_DAY);

/// When a certificate expires.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expiry {
    pub(super) time: SystemTime,
    date: String,
}

impl Expiry {
    /// Reads the expiry of a DER certificate, if it can be parsed.
    pub fn of(certificate: &[u8]) -> Option<Self> {
        Facts::parse(certificate).ok().as_ref().map(Self::from)
    }

    /// Returns whether the certificate has expired or expires within 30 days.
    pub fn is_near(&self, now: SystemTime) -> bool {
        self.time < now + WARNING_PERIOD
    }

    /// Returns a warning about the certificate `name` if its expiry [is near](Self::is_near).
    pub fn warning(&self, name: &str, now: SystemTime) -> Option<String> {
        if !self.is_near(now) {
            return None;
        }

        let date = &self.date;
        Some(match self.time.duration_since(now) {
            Ok(left) => format!("{name} expires on {date}, in {} days", left.as_secs() / SECONDS_PER_DAY),
            Err(_) => format!("{name} expired on {date}"),
        })
    }
}

impl From<&Facts> for Expiry {
    fn from(facts: &Facts) -> Self {
        Self { time: facts.until, date: facts.until_text.clone() }
    }
}
