//! Configuration of the locator and of tape scheduling.

use std::time::Duration;

/// The settings for the locator, which finds the tape and the host of an archived copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Locating {
    /// The tape scheduling rules.
    pub tapes: TapeRules,
    /// How long a request waits to be located (`locator_wait_ms`).
    pub wait: Duration,
    /// Whether removes are located in addition to restores (`locate_removes`).
    pub removes: bool,
    /// How the host that the locator returns is used (`locator_host`).
    pub host: HostRule,
    /// The handling of a locator failure (`locator_failure`). If `true`, the locator is queried again every
    /// `client_grace_ms` without limit, as the C coordinatool 0.4 does with phobos. If `false`, the request
    /// is queued without a location.
    pub retry: bool,
}

impl Default for Locating {
    fn default() -> Self {
        Self {
            tapes: TapeRules::default(),
            wait: Duration::from_secs(60),
            removes: false,
            host: HostRule::Soft,
            retry: false,
        }
    }
}

/// How the host that the locator returns is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostRule {
    /// The host is ignored.
    Ignore,
    /// The request goes to the mover that the locator has named, if that mover is connected and serves the
    /// archive.
    Soft,
    /// Only that mover may run the request. The locator is queried again once the mover has been disconnected
    /// for `client_grace_ms`.
    Strict,
}

/// The tape scheduling rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TapeRules {
    /// How long requests for a tape are collected before it is mounted (`tape_wait_ms`). An idle tape stays
    /// mounted for the same time.
    pub wait: Duration,
    /// Collecting stops early once this many requests are queued for the tape (`tape_wait_most`).
    pub wait_most: u32,
    /// How long a mover keeps a tape while another tape waits (`tape_max_ms`); zero for no limit.
    pub max: Duration,
    /// The maximum number of tapes that one mover holds (`tapes_per_mover`); 0 for no limit.
    pub per_mover: u32,
}

impl Default for TapeRules {
    fn default() -> Self {
        Self { wait: Duration::from_secs(10), wait_most: 1000, max: Duration::from_secs(1800), per_mover: 1 }
    }
}
