//! The configuration of the coordinator: placement, batching, limits, retries and reporting.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_hsm_protocol::action::Kind;

pub mod limits;
mod priorities;
mod tapes;

pub use limits::{Limit, Limits};
pub(super) use priorities::{ALL_PRIORITIES, PRIORITIES};
pub use priorities::{Priorities, Priority, Priority as Lane, ShareBy};
pub use tapes::{HostRule, Locating, TapeRules};

pub use super::bucket::Rate;

/// The validated configuration of the coordinator's core.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HsmConfig {
    /// The file system's name. It is sent with every work list, and `queue` messages for another file system
    /// are refused.
    pub fsname: String,
    /// The archive ids for which the daemon registers; empty for all.
    pub archive_ids: Vec<u32>,
    /// The grace period: how long a disconnected mover keeps its requests (`client_grace_ms`).
    pub client_grace: Duration,
    /// The lease granted to movers that support leases. It is capped at `client_grace`.
    pub lease: Duration,
    /// `archive_on_hosts` and `archive_on_hosts_ch` in file order. The **last** mapping is tried first, as in
    /// the C coordinatool 0.4.
    pub host_mappings: Vec<HostMapping>,
    /// `batch_archives_slices_sec`; `None` turns batching off.
    pub batch: Option<BatchConfig>,
    /// `reporting_hint`, normalized to end in `=`; `None` when reporting is off.
    pub reporting_hint: Option<String>,
    /// `reporting_schedule_interval_ms`. Zero disables progress lines and the removal of reporting files.
    pub reporting_interval: Duration,
    /// Removes and archives are queued as if they had arrived later, by these delays. A request that has
    /// waited longer than its delay overtakes new restores, which prevents starvation.
    pub ageing: Ageing,
    /// How long a recovered request without an assigned mover is held back, so that a mover that runs it can
    /// claim it.
    pub settle: Duration,
    /// `priorities on`. With `None`, all restores have the same priority.
    pub priorities: Option<Priorities>,
    /// `fair_share`: the attribute by which requests take turns within a priority class.
    pub fair_share: Option<ShareBy>,
    /// `share_weight NAME N`: the named share gets N turns for each turn of a share without a weight.
    pub share_weights: BTreeMap<String, u32>,
    /// `locator`: how restores find the medium and the host of their archived copy.
    pub locating: Option<Locating>,
    /// `archives_first_when_full`, in percent.
    pub archives_first_when_full: Option<u8>,
    /// Whether the daemon is connected to Lustre and can query the MDTs. If not, requests are dispatched
    /// without checks.
    pub ask_lustre: bool,
    /// Whether the archive ids that have held copies are written to the store. The daemon sets this if it is
    /// connected to Lustre.
    pub store_used_archives: bool,
    /// The MDTs' `active_request_timeout`, which is used unless the daemon reads the real value from Lustre
    /// ([`super::Event::RequestTimeout`]). Each request gets a keepalive every quarter of this time. Zero
    /// disables keepalives.
    pub request_timeout: Duration,
    /// How long a running request gets keepalives. After that, the MDT times it out unless the mover reports
    /// progress.
    pub keepalive_running_max: Duration,
    /// The maximum number of keepalives per second; 0 for no limit.
    pub keepalive_rate: u32,
    /// The maximum number of requests of one class that may wait without an eligible mover; 0 for no limit.
    pub stranded_max: u32,
    /// How long a request may wait without an eligible mover before it fails; zero for no limit.
    pub stranded_timeout: Duration,
    /// How many completed requests the history keeps (`history_size`).
    pub history_size: usize,
    /// Whether the sizes of all files are looked up, to count bytes (`count_bytes`).
    pub count_bytes: bool,
    /// How many failed requests are kept (`dead_letters`). 0 keeps none, which also disables retries.
    pub dead_letters: usize,
    /// How many times a failed request is resubmitted (`retry_limit`). 0 disables retries, as in the C
    /// coordinatool.
    pub retry_limit: u32,
    /// The delay before the first retry (`retry_backoff_ms`). It doubles after each further failure.
    pub retry_backoff: Duration,
    /// The initial pause after a mover failed to write to an archive (`archive_pause_ms`). Zero disables
    /// pauses.
    pub archive_pause: Duration,
    /// When failing movers are quarantined.
    pub quarantine: QuarantineConfig,
    /// `limit_mover`, `limit_hint` and `limit_user`.
    pub limits: Limits,
}

/// The head start that restores have over other kinds of requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ageing {
    /// The head start of restores over removes.
    pub remove: Duration,
    /// The head start of restores over archives.
    pub archive: Duration,
}

impl Default for Ageing {
    fn default() -> Self {
        Self { remove: Duration::from_secs(600), archive: Duration::from_secs(3600) }
    }
}

/// Restricts archive requests with a given tag to certain hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostMapping {
    /// The tag to match in the data: either a whole hint (`tag=n0`), or a name with any value (`grouping=`).
    pub tag: String,
    /// The ids of the movers that may run the request; never empty.
    pub hosts: Vec<String>,
    /// How a host is chosen.
    pub choice: HostChoice,
}

/// How a mapping chooses among its hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostChoice {
    /// `archive_on_hosts`: any of the hosts, preferring connected ones.
    Any,
    /// `archive_on_hosts_ch`: a fixed host, chosen by the djb2 hash of the tag's value. With a modulus, the
    /// tag's value is first replaced by its hash % modulus. Movers then receive that number instead of the
    /// original value.
    Hash {
        /// With `None` (0 in the configuration file), the tag's value is not replaced.
        modulus: Option<u64>,
    },
}

/// Batching of archives with the same data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchConfig {
    /// A slot that has been idle for this long can be given to another tag.
    pub idle: Duration,
    /// After this time, a busy slot is handed over if another tag is waiting; `None` for no limit.
    pub max: Option<Duration>,
    /// The number of slots per mover (`batch_archives_slots_per_client`); at least 1.
    pub slots: u32,
}

impl Default for HsmConfig {
    /// Returns the defaults of the settings, for a coordinator that does not query Lustre and has no file
    /// system name.
    fn default() -> Self {
        Self {
            // Lustre.
            fsname: String::new(),
            archive_ids: Vec::new(),
            // No checks before dispatch, because there may be no MDT to query.
            ask_lustre: false,
            store_used_archives: false,
            request_timeout: Duration::from_secs(3600),
            keepalive_running_max: Duration::from_secs(7 * 86_400),
            keepalive_rate: 2000,

            // Settings for movers.
            client_grace: Duration::from_secs(600),
            lease: Duration::from_secs(60),
            // Recovered requests are dispatched at once, without time for movers to claim them.
            settle: Duration::ZERO,
            quarantine: QuarantineConfig::default(),
            archive_pause: Duration::from_secs(60),

            // Scheduling.
            host_mappings: Vec::new(),
            batch: None,
            ageing: Ageing::default(),
            priorities: None,
            fair_share: None,
            share_weights: BTreeMap::new(),
            locating: None,
            archives_first_when_full: None,
            limits: Limits::default(),

            // Settings for failed requests and for "stranded" requests, which have no eligible mover.
            // `dead_letters` is the maximum length of the list of failed requests.
            dead_letters: 10_000,
            retry_limit: 0,
            retry_backoff: Duration::from_secs(60),
            stranded_max: 100_000,
            // Three days, so that requests survive a mover outage over a weekend.
            stranded_timeout: Duration::from_secs(3 * 86_400),

            // Reports and statistics.
            reporting_hint: None,
            reporting_interval: Duration::from_secs(60),
            history_size: 10_000,
            count_bytes: false,
        }
    }
}

/// The rules for putting a failing mover into quarantine, where it gets no requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuarantineConfig {
    /// The number of errors that triggers a quarantine (`quarantine_errors`); 0 disables it.
    pub errors: u32,
    /// The period over which errors are counted (`quarantine_window_ms`).
    pub window: Duration,
    /// The duration of the first quarantine (`quarantine_ms`).
    pub time: Duration,
}

impl Default for QuarantineConfig {
    fn default() -> Self {
        Self { errors: 0, window: Duration::from_secs(600), time: Duration::from_secs(900) }
    }
}

impl HsmConfig {
    /// Returns the batching configuration if batching is enabled.
    pub(super) fn batching(&self) -> Option<BatchConfig> {
        self.batch.filter(|batch| batch.slots > 0 && !batch.idle.is_zero())
    }

    pub(super) fn tape_rules(&self) -> TapeRules {
        self.locating.as_ref().map(|locating| locating.tapes).unwrap_or_default()
    }

    /// Returns whether requests of this kind are passed to the locator.
    pub(super) fn locates(&self, kind: Kind) -> bool {
        let removes = self.locating.as_ref().map(|locating| locating.removes);
        match kind {
            Kind::Restore => removes.is_some(),
            Kind::Remove => removes == Some(true),
            Kind::Archive => false,
        }
    }

    /// Returns whether a limit or `count_bytes` needs the owners or sizes of files.
    pub(super) fn limits_want_files(&self) -> bool {
        let limits = &self.limits;
        let bytes = |limit: &Limit| limit.bytes.is_some();
        self.count_bytes
            || !limits.users.is_empty()
            || limits.hints.iter().any(|(_, _, limit)| bytes(limit))
            || limits.movers.iter().any(|(_, limit)| bytes(limit))
    }

    /// Returns whether fair share depends on file attributes.
    pub(super) fn shares_by_file(&self) -> bool {
        !matches!(self.fair_share, None | Some(ShareBy::Hint(_)))
    }

    /// Returns whether the owners of files are looked up.
    pub(super) fn knows_users(&self) -> bool {
        self.fair_share == Some(ShareBy::User) || self.limits_want_files()
    }
}
