//! The manager's durable state: records, and the state that results from applying them.

mod apply;
mod jobs;
mod lineage;
pub mod log;
pub mod record;

pub use jobs::JobRecord;
pub use lineage::{Lineage, Position};
pub use record::{Event, Record, State};
