//! Copies files in parallel ranges.
