//! This package has no code. With `--workspace`, Cargo gives each dependency the features that any member asks for,
//! even a member that it does not build. The manifest asks for the features that only the tests would enable, so
//! that the tests can reuse what the demo has built. `cargo xtask architecture` reports a feature that is missing.
