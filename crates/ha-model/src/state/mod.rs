//! What must survive a restart of the manager: records, and the state that they add up to.

mod apply;
mod jobs;
mod lineage;
pub mod log;
pub mod record;

pub use jobs::JobRecord;
pub use lineage::{Lineage, Position};
pub use record::{Event, Record, State};
