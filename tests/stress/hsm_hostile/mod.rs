//! Peers that mean harm, or behave as if they did. During each attack and after it the others are served as before, memory
//! stays within a stated bound, and the process stays up.
//!
//! `tests/daemon/hostile.rs` has what single peers may do and what they are answered, `tests/daemon/tls` the same behind TLS.

mod api;
mod crowds;
mod memory;
mod movers;
mod rows;
mod witness;
