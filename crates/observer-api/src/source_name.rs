//! The names of the observer's sources, in the JSON and in metric labels.

pub const HOST: &str = "host";
pub const TARGETS: &str = "targets";
pub const DISKS: &str = "disks";
pub const CLIENTS: &str = "clients";
pub const JOBS: &str = "jobs";
pub const USAGE: &str = "usage";
pub const NETWORK: &str = "network";
pub const STORAGE: &str = "storage";
pub const CLUSTER: &str = "cluster";
pub const KERNEL: &str = "kernel";
pub const PROBE: &str = "probe";

/// Each storage plugin is a source. Its name is this prefix, followed by the name of the plugin's file.
pub const PLUGIN_PREFIX: &str = "plugin:";
