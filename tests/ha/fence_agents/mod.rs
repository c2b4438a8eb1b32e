//! Tests that execute fence agents: misbehaving mocks, and the distribution's agents.

mod distribution;
mod misbehaving;
mod redfish;
mod support;
