//! The hardware watchdog, which is fed only while the manager's lease is valid.
//!
//! Software watchdogs and watchdogs of virtual machines cannot guarantee a reset, so they are rejected. An
//! armed watchdog stays armed when the agent exits, because a manager may already rely on the reset. It is
//! disarmed only when a manager connects without a lease.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use coordinatool_base::time::{Mono, Now};

/// A hardware watchdog.
#[derive(Debug)]
pub struct Watchdog {
    device: PathBuf,
    timeout: Duration,
    /// The open device, while the watchdog is armed.
    armed: Option<File>,
    until: Mono,
    next: Mono,
}

impl Watchdog {
    /// Checks a watchdog device and reads its timeout, without arming it. `class` is normally
    /// `/sys/class/watchdog`.
    ///
    /// # Errors
    /// Fails if the watchdog does not exist or cannot guarantee a reset.
    pub fn find(device: &Path, class: &Path, is_virtual: bool) -> Result<Self, String> {
        let shown = device.display();
        let DriverInfo { identity, timeout } = DriverInfo::of(device, class)?;
        let lower = identity.to_ascii_lowercase();
        if lower.contains("software") || lower.contains("softdog") {
            return Err(format!(
                "cannot use {shown}: it is a software watchdog ({identity}), which cannot reset a \
                     hung kernel"
            ));
        }
        if is_virtual {
            return Err(format!(
                "cannot use the watchdog {shown} ({identity}): this is a virtual machine, and pausing \
                 the machine also pauses the watchdog"
            ));
        }
        let seconds: u64 = timeout.parse().map_err(|_| {
            format!("cannot use the watchdog {shown}: its timeout {timeout:?} is not a number")
        })?;
        if seconds == 0 {
            return Err(format!("cannot use the watchdog {shown}: its timeout is 0"));
        }
        let timeout = Duration::from_secs(seconds);
        Ok(Self { device: device.to_owned(), timeout, armed: None, until: Mono(0), next: Mono(0) })
    }

    /// Returns the time from the last feed until the reset.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Arms the watchdog if needed, and extends the lease to `until`.
    ///
    /// # Errors
    /// Fails if the device cannot be opened.
    pub fn feed_until(&mut self, now: Now, until: Mono) -> io::Result<()> {
        self.until = self.until.max(until);
        if self.armed.is_none() {
            self.armed = Some(OpenOptions::new().write(true).open(&self.device)?);
            tracing::warn!(
                "watchdog {} is armed: this machine will reset if it loses contact with the manager",
                self.device.display()
            );
        }
        if self.next == Mono::MAX {
            self.next = now.mono;
        }
        self.tick(now);
        Ok(())
    }

    /// Feeds the watchdog if a feed is due and the lease is valid.
    pub fn tick(&mut self, now: Now) {
        let Some(file) = &mut self.armed else { return };
        if now.mono < self.next {
            return;
        }
        if now.mono >= self.until {
            tracing::error!(
                "the manager's lease has expired: no longer feeding the watchdog {}, so this machine \
                 will reset",
                self.device.display()
            );
            self.next = Mono::MAX;
            return;
        }
        if let Err(error) = file.write_all(b"\0") {
            tracing::error!("cannot feed the watchdog {}: {error}", self.device.display());
        }
        self.next = now.mono + self.timeout / 4;
    }

    /// Returns when [`Watchdog::tick`] must be called next.
    pub fn next(&self) -> Mono {
        if self.armed.is_some() { self.next } else { Mono::MAX }
    }

    /// Disarms the watchdog. Call this only when no manager relies on the reset.
    pub fn release(&mut self) {
        let Some(mut file) = self.armed.take() else { return };
        // Writing `V` before closing disarms the watchdog (the kernel's "magic close").
        match file.write_all(b"V") {
            Ok(()) => tracing::info!("watchdog {} is disarmed", self.device.display()),
            Err(error) => tracing::error!("cannot disarm the watchdog {}: {error}", self.device.display()),
        }
        self.until = Mono(0);
        self.next = Mono(0);
    }
}

/// Properties of a watchdog, read from sysfs.
struct DriverInfo {
    identity: String,
    /// In seconds.
    timeout: String,
}

impl DriverInfo {
    fn of(device: &Path, class: &Path) -> Result<Self, String> {
        let name = device.file_name().unwrap_or_default();
        let is_first = name == "watchdog" || name == "watchdog0";
        let about = class.join(if is_first { "watchdog0".as_ref() } else { name });
        if is_first && !about.exists() {
            // The IPMI driver registers /dev/watchdog itself and has no class entry (`ipmi_wdog_miscdev` in
            // the kernel's drivers/char/ipmi/ipmi_watchdog.c). Read its module parameters instead;
            // /sys/module is next to /sys/class.
            let module =
                class.parent().and_then(Path::parent).map(|sys| sys.join("module/ipmi_watchdog/parameters"));
            if let Some(module) = module.filter(|module| module.exists()) {
                return Self::of_ipmi(&module);
            }
        }
        Ok(Self { identity: read(&about, "identity")?, timeout: read(&about, "timeout")? })
    }

    fn of_ipmi(module: &Path) -> Result<Self, String> {
        let action = read(module, "action")?;
        if !matches!(action.as_str(), "reset" | "power_cycle" | "power_off") {
            let shown = module.display();
            return Err(format!(
                "cannot use the IPMI watchdog: it does not reset the machine on expiry \
                     ({shown}/action is {action:?}); set the action to reset"
            ));
        }
        Ok(Self { identity: "IPMI".to_owned(), timeout: read(module, "timeout")? })
    }
}

fn read(directory: &Path, name: &str) -> Result<String, String> {
    let path = directory.join(name);
    let text = fs::read_to_string(&path)
        .map_err(|error| format!("cannot read the watchdog property {}: {error}", path.display()))?;
    Ok(text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use coordinatool_base::time::Wall;

    use super::*;

    fn at(seconds: u64) -> Now {
        Now { mono: Mono(seconds * 1_000_000_000), wall: Wall(0) }
    }

    fn mock_watchdog(identity: &str) -> (tempfile::TempDir, PathBuf) {
        let directory = tempfile::tempdir().unwrap();
        let about = directory.path().join("watchdog0");
        fs::create_dir(&about).unwrap();
        fs::write(about.join("identity"), format!("{identity}\n")).unwrap();
        fs::write(about.join("timeout"), "60\n").unwrap();
        let device = directory.path().join("watchdog");
        fs::write(&device, "").unwrap();
        (directory, device)
    }

    #[test]
    fn only_hardware_watchdogs_are_accepted() {
        let (directory, device) = mock_watchdog("iTCO_wdt");
        assert!(Watchdog::find(&device, directory.path(), true).unwrap_err().contains("virtual"));
        assert_eq!(
            Watchdog::find(&device, directory.path(), false).unwrap().timeout(),
            Duration::from_secs(60)
        );
        let (directory, device) = mock_watchdog("Software Watchdog");
        assert!(Watchdog::find(&device, directory.path(), false).unwrap_err().contains("software"));
        assert!(Watchdog::find(Path::new("/dev/watchdog9"), directory.path(), false).is_err());
    }

    #[test]
    fn ipmi_watchdog_is_read_from_module_parameters() {
        let directory = tempfile::tempdir().unwrap();
        let class = directory.path().join("class/watchdog");
        let module = directory.path().join("module/ipmi_watchdog/parameters");
        let find = |device: &str| Watchdog::find(Path::new(device), &class, false);
        assert!(find("/dev/watchdog").unwrap_err().contains("watchdog0/identity"));
        fs::create_dir_all(&module).unwrap();
        fs::write(module.join("timeout"), "10\n").unwrap();
        fs::write(module.join("action"), "reset\n").unwrap();
        assert_eq!(find("/dev/watchdog").unwrap().timeout(), Duration::from_secs(10));
        assert!(find("/dev/watchdog1").is_err(), "the IPMI parameters apply only to the first watchdog");
        fs::write(module.join("action"), "none\n").unwrap();
        assert!(find("/dev/watchdog").unwrap_err().contains("does not reset"));
    }

    #[test]
    fn watchdog_is_fed_only_while_the_lease_is_valid() {
        let (directory, device) = mock_watchdog("iTCO_wdt");
        let mut watchdog = Watchdog::find(&device, directory.path(), false).unwrap();
        let fed = || fs::read(&device).unwrap();
        watchdog.tick(at(1));
        assert_eq!(fed(), b"", "the watchdog is not armed yet");
        watchdog.feed_until(at(1), at(20).mono).unwrap();
        assert_eq!(fed(), b"\0");
        watchdog.tick(at(2));
        assert_eq!(fed(), b"\0", "the next feed is not due yet");
        watchdog.tick(at(16));
        assert_eq!(fed(), b"\0\0");
        watchdog.tick(at(31));
        watchdog.tick(at(32));
        assert_eq!(fed(), b"\0\0", "the lease expired at 20 s");
        watchdog.release();
        assert_eq!(fed(), b"\0\0V");
    }
}
