//! Fence agents called for real: our own ones that misbehave, and those of the distribution.

mod distribution;
mod misbehaving;
mod support;
