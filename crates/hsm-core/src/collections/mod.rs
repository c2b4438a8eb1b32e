//! Containers that know nothing of what they hold.

mod capped;
mod deadlines;
mod recent;
mod slab;
mod window;

pub(super) use capped::capped;
pub(super) use deadlines::Deadlines;
pub(super) use recent::Recent;
pub(super) use slab::{Interned, SideTable, Slab};
pub(super) use window::{PACE, Window};
