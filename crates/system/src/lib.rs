//! Operating system services that all daemons share: clocks, logs, files, child processes, systemd, random
//! numbers and memory locking.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

#![warn(unreachable_pub)]

pub mod accept;
pub mod atomic_file;
pub mod block;
pub mod clock;
pub mod fence_path;
pub mod file_limit;
pub mod files;
pub mod logging;
pub mod mount_table;
pub mod parallel;
pub mod plugin;
pub mod process_stat;
pub mod process_tree;
pub mod program;
pub mod rate_limited_log;
pub mod records_file;
pub mod secret_file;
pub mod service;
pub mod supervisor;
pub mod threads;
pub mod write_timeout;

/// Returns the host name, as `hostname` prints it.
pub fn hostname() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Returns a random number from the kernel, for use as a unique id.
///
/// # Errors
/// Fails if the kernel cannot provide random bytes, which does not happen after boot.
pub fn random() -> std::io::Result<u64> {
    let mut bytes = [0_u8; 8];
    let filled = rustix::rand::getrandom(&mut bytes, rustix::rand::GetRandomFlags::empty())?;
    if filled < bytes.len() {
        return Err(std::io::Error::other("the kernel returned too few random bytes"));
    }
    Ok(u64::from_ne_bytes(bytes))
}

/// Locks this process in memory and exempts it from the out-of-memory killer, if permitted. The process must
/// keep working when the machine is short of memory.
pub fn stay_in_memory() {
    use rustix::mm::{MlockAllFlags as Flags, mlockall};

    // Load and lock the current pages now, in case the program's disk hangs later. Lock future allocations
    // only when they are touched; otherwise every thread stack and allocator arena would be fully resident.
    let locked = mlockall(Flags::CURRENT).and_then(|()| mlockall(Flags::FUTURE | Flags::ONFAULT));
    if let Err(error) = locked {
        tracing::debug!("cannot lock the process in memory: {error}");
    }
    if let Err(error) = std::fs::write("/proc/self/oom_score_adj", "-1000") {
        tracing::debug!("cannot exempt the process from the out-of-memory killer: {error}");
    }
}

/// Disables core dumps and prevents other users from inspecting this process's memory, which holds the
/// secrets of fence devices.
pub fn keep_secrets() {
    use rustix::process::{DumpableBehavior, set_dumpable_behavior};

    if let Err(error) = set_dumpable_behavior(DumpableBehavior::NotDumpable) {
        tracing::debug!("cannot disable core dumps: {error}");
    }
}

/// Builds a single-threaded runtime, with extra threads for calls that may block. Their stacks are small,
/// because the memory of the process is locked.
///
/// # Errors
/// Fails if the runtime's file descriptors cannot be created.
pub fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    runtime_builder().build()
}

/// Returns the builder that [`runtime`] uses, for callers that need to customize it.
pub fn runtime_builder() -> tokio::runtime::Builder {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().max_blocking_threads(128).thread_stack_size(512 * 1024);
    builder.on_thread_start(threads::use_process_name);
    builder
}
