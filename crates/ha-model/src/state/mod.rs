//! The manager's durable state: records, and the state that results from applying them.

mod absent_hosts;
mod apply;
mod decisions;
mod distrust;
mod event_details;
mod fences;
mod jobs;
mod lineage;
pub mod log;
pub mod record;

pub use absent_hosts::{AbsentHost, ReplacedManager};
pub use decisions::DecisionVersions;
pub use decisions::keep_restraints;
pub use distrust::{DeviceDistrust, WrongMachine, device_distrust, wrong_machines};
pub use event_details::EventDetails;
pub use fences::FenceAction;
pub use jobs::JobRecord;
pub use lineage::{Lineage, Position};
pub use record::{Record, State};
