//! The JSON types of the HSM API. The daemon writes them. The command line, the web UI and the policy engine
//! read them, and need no coordinator for that. [`display`] formats them for people.
//!
//! Fields may be added but never changed. Readers ignore unknown fields and use defaults for missing ones.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

#![warn(unreachable_pub)]

pub mod alert;
mod counters;
pub mod display;
mod drain;
mod event;
mod failover;
mod flow;
pub mod record;
mod released;
mod request;
mod select;
mod status;
mod text;
pub mod views;
mod workload;

pub use alert::{AlertKind, ApiAlert, HsmAlert, SuggestedAction};
pub use counters::Counters;
pub use drain::{Drain, Hold, STOP_HOLD};
pub use event::{ApiEvent, EventWith, Kind as EventKind};
pub use failover::{Daemon, DaemonRole, Failover, SwitchedOver, Switchover};
pub use flow::{
    ByteCount, CancelReport, ClassLoad, DeadLetter, ErrorCount, Load, MdtLoad, Mover, NamedLoad, OwnerLoad,
    PausedArchive, Stranded, TagLoad, Top,
};
pub use released::{Alert, Event, Severity, Status};
pub use request::{
    AtMdt, Attempt, EXPLICIT_HINT, Ended, Explanation, FileReport, Position, Reason, Request, STATES,
};
pub use select::{Select, action};
pub use status::{ApiStatus, Counts, History, Lock, StatusWith, Store};
pub use text::{Cookie, Data, FidText};
pub use workload::{FileActivities, FileActivity, LastRequest, MAX_QUERIED_FILES, Workload};
