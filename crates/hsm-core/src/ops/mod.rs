//! The JSON types of the HSM API. The daemon writes them and the command line reads them.
//!
//! Fields may be added but never changed. Readers ignore unknown fields and use defaults for missing ones.

mod alerts;
mod drain;
mod event;
mod failover;
mod flow;
pub mod record;
mod request;
mod select;
mod status;
mod text;
mod workload;

pub use alerts::{
    Alert, Facts, Severity, alerts, store_alerts, unconfirmed_copies_alert, unresponsive_mover_alert,
};
pub use drain::{Drain, Hold, STOP_HOLD};
pub use event::{Event, Kind as EventKind};
pub use failover::{Daemon, DaemonRole, Failover, SwitchedOver, Switchover};
pub use flow::{
    ByteCount, CancelReport, ClassLoad, DeadLetter, ErrorCount, Load, MdtLoad, Mover, NamedLoad, OwnerLoad,
    PausedArchive, Stranded, TagLoad, Top,
};
pub use request::{AtMdt, Attempt, Ended, Explanation, FileReport, Position, Reason, Request, STATES};
pub use select::{Select, action};
pub use status::{Counts, History, Lock, Status, Store};
pub use text::{Cookie, Data, FidText};
pub use workload::{FileActivities, FileActivity, LastRequest, MAX_QUERIED_FILES, Workload};

pub use crate::Counters;
