//! What the HSM role's API says, as it stands in JSON: written by the daemon, read by the command line.
//!
//! Members are added, never changed; readers ignore what they do not know and take what is missing for nothing.

mod alerts;
mod event;
mod flow;
pub mod record;
mod request;
mod select;
mod status;
mod text;

pub use alerts::{Alert, Facts, Severity, alerts, store_alerts, unconfirmed_copies_alert};
pub use event::{Event, Kind as EventKind};
pub use flow::{
    ByteCount, CancelReport, ClassLoad, DeadLetter, ErrorCount, Load, MdtLoad, Mover, NamedLoad, OwnerLoad,
    PausedArchive, Stranded, TagLoad, Top,
};
pub use request::{AtMdt, Attempt, Ended, Explanation, FileReport, Position, Reason, Request, STATES};
pub use select::{Select, action};
pub use status::{Counts, History, Lock, Status, Store};
pub use text::{Cookie, Data, FidText};

pub use crate::Counters;
