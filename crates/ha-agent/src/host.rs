//! Facts about the local machine: boot id, UUID, shutdown state and virtualization.

use std::fs;
use std::path::Path;
use std::time::Duration;

use coordinatool_base::error::{Context, Result};
use coordinatool_ha_api::ids::BootId;
use coordinatool_system::program;

/// Reads the kernel's boot id from `path`, normally `/proc/sys/kernel/random/boot_id`.
///
/// # Errors
/// Fails if the file cannot be read.
pub(crate) fn boot(path: &Path) -> Result<BootId> {
    let text = fs::read_to_string(path)
        .with_context(|| format!("cannot read the boot id from {}", path.display()))?;
    Ok(text.trim().into())
}

/// Returns the machine's firmware UUID in lower case, or `None` if it is missing or a placeholder.
pub(crate) fn system_uuid() -> Option<String> {
    let text = fs::read_to_string("/sys/class/dmi/id/product_uuid").ok()?;
    let uuid = text.trim().to_ascii_lowercase();

    // Boards that were never given a UUID report all zeros or all ones.
    let digits = uuid.replace('-', "");
    if digits.len() != 32 || digits == "0".repeat(32) || digits == "f".repeat(32) {
        return None;
    }
    Some(uuid)
}

/// Returns whether systemd is shutting this machine down. It reports `stopping` while `shutdown.target` is
/// queued or active (`manager_state` in systemd's `src/core/manager.c`), which includes the time when it
/// stops this agent.
pub(crate) async fn is_shutting_down() -> bool {
    const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(30);
    let state =
        program::output(program::command("systemctl").arg("is-system-running"), SYSTEMCTL_TIMEOUT).await;
    state
        .inspect_err(|error| tracing::debug!("cannot run `systemctl is-system-running`: {error}"))
        .is_ok_and(|state| state.trim() == "stopping")
}

/// Returns whether this is a virtual machine. A hypervisor can pause its watchdog too, so that watchdog
/// cannot guarantee a reset.
pub(crate) fn is_virtual() -> bool {
    cpuinfo_shows_hypervisor(Path::new("/proc/cpuinfo"))
}

fn cpuinfo_shows_hypervisor(cpuinfo: &Path) -> bool {
    let Ok(text) = fs::read_to_string(cpuinfo) else { return true };
    let flags = text.lines().find(|line| line.starts_with("flags"));
    flags.is_some_and(|line| line.split_whitespace().any(|flag| flag == "hypervisor"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn virtual_machine_is_detected_by_cpu_flag() {
        let directory = tempfile::tempdir().unwrap();
        for (text, guest) in [
            ("processor : 0\nflags\t\t: fpu vme hypervisor lahf_lm\n", true),
            ("processor : 0\nflags\t\t: fpu vme lahf_lm\n", false),
            ("processor : 0\n", false),
        ] {
            let path = directory.path().join("cpuinfo");
            fs::write(&path, text).unwrap();
            assert_eq!(cpuinfo_shows_hypervisor(&path), guest, "{text}");
        }
        assert!(
            cpuinfo_shows_hypervisor(&directory.path().join("none")),
            "an unreadable cpuinfo must count as a virtual machine"
        );
    }

    #[test]
    fn local_boot_id_and_host_name_are_readable() {
        assert_eq!(boot(Path::new("/proc/sys/kernel/random/boot_id")).unwrap().as_str().len(), 36);
        assert!(!coordinatool_system::hostname().is_empty());
    }
}
