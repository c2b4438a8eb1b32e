//! How requests are located, and how tapes are used.

use std::time::Duration;

/// How requests are located.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Locating {
    /// How tapes are used.
    pub tapes: TapeRules,
    /// How long a request waits to be located (`locator_wait_ms`).
    pub wait: Duration,
    /// Removes are located as well (`locate_removes`).
    pub removes: bool,
    /// What the host that the locator names means (`locator_host`).
    pub host: HostRule,
    /// After a failure the locator is asked again after `client_grace_ms`, for ever, as C 0.4 does with phobos; otherwise the
    /// request is placed without it (`locator_failure`).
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

/// What the host that the locator names means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostRule {
    /// Nothing.
    Ignore,
    /// That mover gets the request while it is connected.
    Soft,
    /// Nobody else gets it; the locator is asked again when that mover has been away for `client_grace_ms`.
    Strict,
}

/// How tapes are used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TapeRules {
    /// How long a tape waits for more requests before it is mounted (`tape_wait_ms`); as long it stays when it has no more.
    pub wait: Duration,
    /// With so many requests it waits no longer (`tape_wait_most`).
    pub wait_most: u32,
    /// How long a mover keeps a tape while another tape waits (`tape_max_ms`); zero for as long as there is work.
    pub max: Duration,
    /// Tapes that one mover has at a time (`tapes_per_mover`); 0 for any number.
    pub per_mover: u32,
}

impl Default for TapeRules {
    fn default() -> Self {
        Self { wait: Duration::from_secs(10), wait_most: 1000, max: Duration::from_secs(1800), per_mover: 1 }
    }
}
