//! Stress tests with malicious or broken peers. During and after each attack, other peers are still served,
//! memory stays within a stated bound, and the daemon keeps running.
//!
//! `tests/daemon/hostile.rs` tests the replies to single misbehaving peers, and `tests/daemon/tls` does the
//! same over TLS.

mod api;
mod crowds;
mod memory;
mod movers;
mod rows;
mod witness;
