//! The limit on open files (`RLIMIT_NOFILE`).

/// The number of file descriptors that are reserved for files, Lustre and the store.
const RESERVED_FILES: u64 = 64;

/// Raises the limit on open files to the hard limit, and returns the number of connections that it allows.
pub fn raise_file_limit() -> usize {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    let files = match setrlimit(Resource::Nofile, raised) {
        Ok(()) => limit.maximum,
        Err(_) => limit.current,
    };
    let files = files.unwrap_or(u64::MAX);
    let connections = if files > 4 * RESERVED_FILES { files - RESERVED_FILES } else { files };
    usize::try_from(connections).unwrap_or(usize::MAX)
}
