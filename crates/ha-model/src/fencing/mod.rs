//! Types for powering a host off verifiably: levels of fence devices, retries, and a `status` check after
//! `off`.

mod machine;
mod metadata;

use coordinatool_base::time::Mono;
pub use machine::{guid_of_ipmitool, same_machine};
pub use metadata::{KnownAction, KnownParameter, Metadata, Unfencing};

/// An action of a fence agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeviceAction {
    /// Query the host's power state.
    Status,
    /// Power the host off.
    Off,
    /// Power the host on.
    On,
    /// Check that the fence device itself works.
    Monitor,
    /// Query the system UUID of the machine that the device controls.
    Identify,
    /// Undo fencing for a host that rejoins, if the fence agent's metadata marks its `on` action as
    /// `automatic`.
    ///
    /// It is called once per device before the host may run any resource. Both [`DeviceAnswer::Done`] and
    /// [`DeviceAnswer::Unsupported`] (no unfencing needed, so the agent was not called) admit the host.
    Unfence,
}

/// The result of one call of a fence agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeviceAnswer {
    /// `off`, `on`, `monitor` or `unfence` exited with 0.
    Done,
    /// `status` reported "on" (exit code 0).
    On,
    /// `status` exited with 2, and also stated that the host is off.
    Off,
    /// `status` exited with 2 but did not state that. This is doubtful: a failure can exit with 2 too, and
    /// all agents of the fence-agents project print `Status: OFF`. So this answer counts as "off" only if the
    /// device has reported the host as "on" before, and as a proof only after a successful `off`.
    OffWithoutWord,
    /// `identify` returned the machine's UUID, in lower case. Compare it with [`same_machine`], because byte
    /// orders differ.
    Uuid(String),
    /// The device does not support `status` or `identify`, or needs no `unfence`.
    Unsupported,
    /// The call failed or its result proves nothing. The description contains no secrets.
    Failed(String),
    /// The fence agent timed out and was killed.
    TimedOut,
}

/// The goal of a power operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// Power the host off and verify it.
    Off,
    /// Power the host on and verify it.
    On,
    /// Only query the power state.
    Status,
}

/// The next step of a power operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Call a device.
    Call {
        /// Index of the level.
        level: usize,
        /// Index of the device within the level.
        device: usize,
        action: DeviceAction,
    },
    /// Wait until this time.
    Wait(Mono),
    /// The operation has finished.
    Over(Verdict),
}

/// The result of a power operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// All devices of one level report that the host is off.
    Off {
        /// False if the host was already off at the first check.
        acted: bool,
    },
    /// A device reports that the host is on. Only for the goals `On` and `Status`.
    On,
    /// The power state could not be verified. The text describes the result of each device.
    Failed(String),
}
