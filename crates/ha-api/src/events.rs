//! The kinds and the structured details of the events in the manager's history.
//!
//! [`Event`] is part of the stable Rust API. It stores its kind as a string, and its details as a comment for
//! people. Programs use [`Event::kind`] and [`DetailedEvent`] instead.

use std::fmt;
use std::ops::Deref;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{CommandId, HostId};
use crate::reasons::{FenceReason, JobFailure};

/// The number of events that are kept.
pub const EVENTS: usize = 10_000;

/// An entry in the event history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Event {
    /// Wall-clock time in nanoseconds.
    pub at: i64,
    /// The name of the event's kind. Programs use [`Event::kind`].
    pub event: String,
    /// The host, group, resource, or `cluster`.
    pub object: String,
    /// The host on which the event happened, unless that host is `object`.
    pub host: Option<HostId>,
    /// The initiator: an operator, or `manager`.
    pub by: String,
    /// Details and the reason.
    pub comment: Option<String>,
}

/// Defines the enum and its names from one table.
macro_rules! event_kinds {
    ($($(#[$doc:meta])* $variant:ident = $name:literal,)*) => {
        /// What an event reports. The names are stored and are part of the API: add new ones, but never
        /// rename or reuse one.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum EventKind {
            $($(#[$doc])* $variant,)*
            /// An event of a newer manager, or one that was imported from HALO.
            Unknown,
        }

        impl EventKind {
            /// Every kind that this version records.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// Returns the name that is stored in [`Event::event`].
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                    Self::Unknown => "unknown",
                }
            }

            pub fn from_name(name: &str) -> Self {
                match name {
                    $($name => Self::$variant,)*
                    _ => Self::Unknown,
                }
            }
        }
    };
}

event_kinds! {
    // The cluster and the manager.
    /// A manager process has begun its epoch.
    ManagerStarted = "manager_started",
    /// The manager process was stalled.
    Paused = "paused",
    /// Another manager has taken over.
    Superseded = "superseded",
    /// etcd has lost records.
    WentBack = "went_back",
    /// A maintenance period has expired.
    MaintenanceOver = "maintenance_over",

    // Hosts.
    Connected = "connected",
    /// The host is unresponsive and may be fenced.
    Lost = "lost",
    AgentDown = "agent_down",
    /// A host's agent cannot be used, or an agent has refused to start or stop a resource.
    Refused = "refused",
    /// The host has announced its shutdown.
    Leaving = "leaving",
    /// The host has completed its shutdown.
    Left = "left",

    // Fencing and power.
    /// A connected host must be fenced, or no longer has to be.
    MustFence = "must_fence",
    /// An attempt to power the host off has begun.
    Fencing = "fencing",
    /// The first device of a fencing is being switched off, more than a heartbeat interval after the attempt began.
    FenceSwitch = "fence_switch",
    /// The host was powered off.
    Fence = "fence",
    /// The host was not powered off, or its fence devices are no longer trusted.
    FenceFailed = "fence_failed",
    /// A fence device has started or stopped failing its checks.
    FenceDevice = "fence_device",
    /// A host that was considered off is on.
    Power = "power",
    /// An attempt to power the host on has ended.
    PowerOn = "power_on",
    Unfenced = "unfenced",
    UnfenceFailed = "unfence_failed",

    // Resources and groups.
    /// A resource has started, or an operator has requested a start.
    Start = "start",
    /// A resource has stopped, or an operator has requested a stop.
    Stop = "stop",
    /// An operation on a resource has failed.
    Failed = "failed",
    /// A monitor has failed, and is repeated before the resource counts as failed.
    Doubted = "doubted",
    /// The multi-mount protection of a disk has refused a start.
    DiskInUse = "disk_in_use",
    /// The whole group is running.
    Running = "running",
    Frozen = "frozen",
    /// The group has failed on all its hosts, and is retried.
    FailedEverywhere = "failed_everywhere",
    /// The group has failed, and is not retried.
    GaveUp = "gave_up",
    TestFailed = "test_failed",
    TestPassed = "test_passed",
    /// A restart of the manager has interrupted a move, and the move cannot be completed.
    MoveGivenUp = "move_given_up",

    // HSM work around the stop and start of an MDT.
    HsmDraining = "hsm_draining",
    HsmDrained = "hsm_drained",
    HsmNotDrained = "hsm_not_drained",
    HsmHoldOverdue = "hsm_hold_overdue",
    HsmResumed = "hsm_resumed",
    HsmNotResumed = "hsm_not_resumed",
    HsmReconciling = "hsm_reconciling",
    HsmNotReconciled = "hsm_not_reconciled",

    // Jobs.
    InService = "in_service",
    JobFailed = "job_failed",

    // Commands of operators.
    Manage = "manage",
    Unmanage = "unmanage",
    Activate = "activate",
    Deactivate = "deactivate",
    Leave = "leave",
    Failback = "failback",
    Move = "move",
    /// An operator has cleared failures, or the event list.
    Clear = "clear",
    Maintenance = "maintenance",
    FenceRequested = "fence_requested",
    Reset = "reset",
    PowerOnRequested = "power_on_requested",
    PowerOffRequested = "power_off_requested",
    PowerStatus = "power_status",
    ConfirmOff = "confirm_off",
    Takeover = "takeover",
    Reload = "reload",
    SkipDrain = "skip_drain",

    // Commands that run as jobs, and the commands that control them.
    FsCreate = "fs_create",
    FsExtend = "fs_extend",
    FsStart = "fs_start",
    FsStop = "fs_stop",
    FsNids = "fs_nids",
    FsRetire = "fs_retire",
    FsRemove = "fs_remove",
    FsCheck = "fs_check",
    SiteShutdown = "site_shutdown",
    SiteStart = "site_start",
    ParamSet = "param_set",
    ParamUnset = "param_unset",
    /// An action of a storage plugin.
    Storage = "storage",
    Pause = "pause",
    Resume = "resume",
    Cancel = "cancel",
    Retry = "retry",
}

impl fmt::Display for EventKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl Event {
    /// The value of [`Event::by`] for everything that no operator has requested.
    pub const BY_MANAGER: &str = "manager";

    pub fn kind(&self) -> EventKind {
        EventKind::from_name(&self.event)
    }

    pub fn is_by_manager(&self) -> bool {
        self.by == Self::BY_MANAGER
    }
}

/// The facts behind the comment of an event. They are stored, so never rename a variant or a field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum EventDetail {
    /// For [`EventKind::Lost`]: the host had not responded for this time.
    Silence { silent_ms: u64 },
    /// For [`EventKind::MustFence`], [`EventKind::Fencing`] and [`EventKind::Fence`]: why the host is fenced.
    Fence { reason: FenceReason },
    /// For [`EventKind::JobFailed`]: why the job with the index `job` in its command has failed.
    JobFailure { command: CommandId, job: usize, reason: JobFailure },
    /// A kind of detail that only a newer manager has.
    #[serde(other)]
    Unknown,
}

/// An event as the API sends it. It dereferences to the stored [`Event`]. The JSON of this type can be read
/// as an [`Event`], and the other way round.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DetailedEvent {
    #[serde(flatten)]
    pub stored: Event,
    /// The structured details of the event. An older manager stores no details. When such a manager starts,
    /// it also drops the details of earlier events.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<EventDetail>,
}

impl DetailedEvent {
    /// Returns how long a host had been silent when it was declared lost. Returns `None` for other events,
    /// and for a host that was lost because its agent was down.
    pub fn silence(&self) -> Option<Duration> {
        match self.detail {
            Some(EventDetail::Silence { silent_ms }) => Some(Duration::from_millis(silent_ms)),
            Some(_) => None,
            None => decode_silence_of_older_manager(&self.stored),
        }
    }
}

/// Parses the comment of a [`EventKind::Lost`] event, and returns how long the host had been silent. An older
/// manager stores and sends this duration only in the comment. This version stores and sends it as
/// [`EventDetail::Silence`].
fn decode_silence_of_older_manager(event: &Event) -> Option<Duration> {
    if event.kind() != EventKind::Lost {
        return None;
    }

    let seconds = event.comment.as_deref()?.strip_prefix("no response for ")?.strip_suffix(" s")?;
    Duration::try_from_secs_f64(seconds.parse().ok()?).ok()
}

impl Deref for DetailedEvent {
    type Target = Event;

    fn deref(&self) -> &Event {
        &self.stored
    }
}

impl From<Event> for DetailedEvent {
    fn from(stored: Event) -> Self {
        Self { stored, detail: None }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn lost(comment: &str) -> Event {
        Event {
            at: 1,
            event: "lost".to_owned(),
            object: "oss1".to_owned(),
            host: None,
            by: "manager".to_owned(),
            comment: Some(comment.to_owned()),
        }
    }

    #[test]
    fn every_kind_round_trips_under_its_name() {
        for kind in EventKind::ALL {
            assert_eq!(EventKind::from_name(kind.as_str()), *kind);
        }
        assert_eq!(EventKind::from_name("added_in_a_later_version"), EventKind::Unknown);
    }

    #[test]
    fn the_silence_of_a_detailed_event_does_not_depend_on_its_comment() {
        let detail = Some(EventDetail::Silence { silent_ms: 8001 });
        let json = json!(DetailedEvent { stored: lost("reworded"), detail });

        assert_eq!(Event::deserialize(&json).unwrap(), lost("reworded"));
        assert_eq!(DetailedEvent::deserialize(&json).unwrap().silence(), Some(Duration::from_millis(8001)));
    }

    #[test]
    fn an_event_of_an_older_manager_keeps_its_silence() {
        for (comment, expected) in [
            ("no response for 8.5 s", Some(Duration::from_millis(8500))),
            ("no response for -1 s", None),
            ("the host is up, but its agent has been down for 30 s", None),
        ] {
            assert_eq!(DetailedEvent::deserialize(&json!(lost(comment))).unwrap().silence(), expected);
        }
    }
}
