//! Periodically measures the file system's space usage.

use std::io;
use std::time::Duration;

use coordinatool_lustre::link::CurrentMount;
use coordinatool_lustre::mount::Mount;

const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// Starts a thread that periodically passes the used percentage to `on_result`. A separate thread is needed
/// because `statvfs` blocks while a Lustre target is unavailable.
pub fn watch(mount: CurrentMount, on_result: impl Fn(u8) + Send + 'static) -> io::Result<()> {
    watch_while(mount, || true, on_result)
}

/// Like [`watch`], but the thread exits once `is_needed` returns `false`.
pub(crate) fn watch_while(
    mount: CurrentMount,
    is_needed: impl Fn() -> bool + Send + 'static,
    on_result: impl Fn(u8) + Send + 'static,
) -> io::Result<()> {
    let run = move || {
        while is_needed() {
            match used(&mount.get()) {
                Ok(percent) => on_result(percent),
                Err(error) => tracing::warn!("cannot read the file system's space usage: {error}"),
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    };
    coordinatool_system::threads::spawn("space", run)?;
    Ok(())
}

/// Returns the percentage of space in use. Blocks while a Lustre target is unavailable.
pub fn used(mount: &Mount) -> io::Result<u8> {
    let found = rustix::fs::fstatvfs(mount.root())?;
    Ok(percent(found.f_blocks, found.f_bfree, found.f_bavail))
}

/// Computes the used percentage as `df` does: rounded up, and excluding reserved blocks.
fn percent(blocks: u64, free: u64, available: u64) -> u8 {
    let used = blocks.saturating_sub(free);
    let all = used.saturating_add(available);
    if all == 0 {
        return 0;
    }
    let percent = (u128::from(used) * 100).div_ceil(u128::from(all));
    u8::try_from(percent).unwrap_or(100).min(100)
}

#[cfg(test)]
mod tests {
    use super::percent;

    #[test]
    fn use_is_counted_as_df_does() {
        for (blocks, free, available, want) in
            [(100, 10, 5, 95), (100, 100, 95, 0), (0, 0, 0, 0), (1000, 1, 0, 100), (1000, 999, 999, 1)]
        {
            assert_eq!(percent(blocks, free, available), want, "{blocks} {free} {available}");
        }
    }
}
