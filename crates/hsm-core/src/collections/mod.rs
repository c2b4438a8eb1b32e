//! Generic containers.

mod capped;
mod deadlines;
mod recent;
mod slab;
mod window;

pub(super) use capped::key_or_overflow;
pub(super) use deadlines::Deadlines;
pub(super) use recent::Recent;
pub(super) use slab::{Interned, SideTable, Slab};
pub(super) use window::{RATE_WINDOW, Window};
