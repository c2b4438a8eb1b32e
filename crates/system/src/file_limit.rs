//! The limit of open files.

/// Descriptors kept for files, Lustre and the store.
const RESERVED_FILES: u64 = 64;

/// Raises the limit of open files as far as it goes and returns how many connections it allows.
pub fn raise_file_limit() -> usize {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    let files = match setrlimit(Resource::Nofile, raised) {
        Ok(()) => limit.maximum,
        Err(_) => limit.current,
    };
    let files = files.unwrap_or(u64::MAX);
    let room = if files > 4 * RESERVED_FILES { files - RESERVED_FILES } else { files };
    usize::try_from(room).unwrap_or(usize::MAX)
}
