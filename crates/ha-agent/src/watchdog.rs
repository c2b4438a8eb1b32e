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

/// The reason why a watchdog cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WatchdogError {
    #[error("cannot read the watchdog property {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error(
        "cannot use {}: it is a software watchdog ({identity}), which cannot reset a hung kernel",
        device.display()
    )]
    Software { device: PathBuf, identity: String },
    #[error(
        "cannot use the watchdog {} ({identity}): this is a virtual machine, and pausing the machine also \
         pauses the watchdog",
        device.display()
    )]
    VirtualMachine { device: PathBuf, identity: String },
    #[error("cannot use the watchdog {}: its timeout {timeout:?} is not a number", device.display())]
    InvalidTimeout { device: PathBuf, timeout: String },
    #[error("cannot use the watchdog {}: its timeout is 0", device.display())]
    ZeroTimeout { device: PathBuf },
    #[error(
        "cannot use the IPMI watchdog: it does not reset the machine on expiry ({}/action is {action:?}); \
         set the action to reset",
        module.display()
    )]
    NoReset { module: PathBuf, action: String },
}

/// A hardware watchdog.
#[derive(Debug)]
pub(crate) struct Watchdog {
    device: PathBuf,
    timeout: Duration,
    /// The open device, while the watchdog is armed.
    armed: Option<File>,
    lease_until: Mono,
    /// `Mono::MAX` after the lease has expired.
    next_feed: Mono,
}

impl Watchdog {
    /// Checks a watchdog device and reads its timeout, without arming it. `class` is normally
    /// `/sys/class/watchdog`.
    ///
    /// # Errors
    /// Fails if the watchdog does not exist or cannot guarantee a reset.
    pub(crate) fn find(device: &Path, class: &Path, is_virtual: bool) -> Result<Self, WatchdogError> {
        let DriverInfo { identity, timeout } = DriverInfo::of(device, class)?;
        let device = device.to_owned();

        // The manager treats the host as off once the timeout has passed, so the reset must be certain.
        let lowercase = identity.to_ascii_lowercase();
        if lowercase.contains("software") || lowercase.contains("softdog") {
            return Err(WatchdogError::Software { device, identity });
        }
        if is_virtual {
            return Err(WatchdogError::VirtualMachine { device, identity });
        }

        let timeout = match timeout.parse() {
            Ok(0) => return Err(WatchdogError::ZeroTimeout { device }),
            Ok(seconds) => Duration::from_secs(seconds),
            Err(_) => return Err(WatchdogError::InvalidTimeout { device, timeout }),
        };
        Ok(Self { device, timeout, armed: None, lease_until: Mono(0), next_feed: Mono(0) })
    }

    /// Returns the time from the last feed until the reset.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Arms the watchdog if needed, and extends the lease to `until`.
    ///
    /// # Errors
    /// Fails if the device cannot be opened.
    pub(crate) fn feed_until(&mut self, now: Now, until: Mono) -> io::Result<()> {
        self.lease_until = self.lease_until.max(until);
        if self.armed.is_none() {
            self.armed = Some(OpenOptions::new().write(true).open(&self.device)?);
            tracing::warn!(
                "watchdog {} is armed: this machine will reset if it loses contact with the manager",
                self.device.display()
            );
        }

        // Resume feeding if the previous lease has expired, but the machine has not been reset yet.
        if self.next_feed == Mono::MAX {
            self.next_feed = now.mono;
        }
        self.tick(now);
        Ok(())
    }

    /// Feeds the watchdog if a feed is due and the lease is valid.
    pub(crate) fn tick(&mut self, now: Now) {
        let Some(file) = &mut self.armed else { return };
        if now.mono < self.next_feed {
            return;
        }

        if now.mono >= self.lease_until {
            tracing::error!(
                event = "watchdog_lapsed",
                "the manager's lease has expired: no longer feeding the watchdog {}, so this machine \
                 will reset",
                self.device.display()
            );
            self.next_feed = Mono::MAX;
            return;
        }

        if let Err(error) = file.write_all(b"\0") {
            tracing::error!("cannot feed the watchdog {}: {error}", self.device.display());
        }
        self.next_feed = now.mono + self.timeout / 4;
    }

    /// Returns when [`Watchdog::tick`] must be called next.
    pub(crate) fn next_deadline(&self) -> Mono {
        if self.armed.is_some() { self.next_feed } else { Mono::MAX }
    }

    /// Disarms the watchdog. Call this only when no manager relies on the reset.
    pub(crate) fn release(&mut self) {
        let Some(mut file) = self.armed.take() else { return };
        // Writing `V` before closing disarms the watchdog (the kernel's "magic close").
        match file.write_all(b"V") {
            Ok(()) => tracing::info!("watchdog {} is disarmed", self.device.display()),
            Err(error) => tracing::error!("cannot disarm the watchdog {}: {error}", self.device.display()),
        }
        self.lease_until = Mono(0);
        self.next_feed = Mono(0);
    }
}

/// Properties of a watchdog, read from sysfs.
struct DriverInfo {
    identity: String,
    /// In seconds.
    timeout: String,
}

impl DriverInfo {
    fn of(device: &Path, class: &Path) -> Result<Self, WatchdogError> {
        let name = device.file_name().unwrap_or_default();
        let is_first = name == "watchdog" || name == "watchdog0";
        let entry = class.join(if is_first { "watchdog0".as_ref() } else { name });
        if is_first && !entry.exists() {
            // The IPMI driver registers /dev/watchdog itself and has no class entry (`ipmi_wdog_miscdev` in
            // the kernel's drivers/char/ipmi/ipmi_watchdog.c). Read its module parameters instead;
            // /sys/module is next to /sys/class.
            let module =
                class.parent().and_then(Path::parent).map(|sys| sys.join("module/ipmi_watchdog/parameters"));
            if let Some(module) = module.filter(|module| module.exists()) {
                return Self::of_ipmi(&module);
            }
        }
        Ok(Self { identity: read(&entry, "identity")?, timeout: read(&entry, "timeout")? })
    }

    fn of_ipmi(module: &Path) -> Result<Self, WatchdogError> {
        let action = read(module, "action")?;
        if !matches!(action.as_str(), "reset" | "power_cycle" | "power_off") {
            return Err(WatchdogError::NoReset { module: module.to_owned(), action });
        }
        Ok(Self { identity: "IPMI".to_owned(), timeout: read(module, "timeout")? })
    }
}

fn read(directory: &Path, name: &str) -> Result<String, WatchdogError> {
    let path = directory.join(name);
    let text = fs::read_to_string(&path).map_err(|source| WatchdogError::Unreadable { path, source })?;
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
        let entry = directory.path().join("watchdog0");
        fs::create_dir(&entry).unwrap();
        fs::write(entry.join("identity"), format!("{identity}\n")).unwrap();
        fs::write(entry.join("timeout"), "60\n").unwrap();
        let device = directory.path().join("watchdog");
        fs::write(&device, "").unwrap();
        (directory, device)
    }

    #[test]
    fn only_hardware_watchdogs_are_accepted() {
        let (directory, device) = mock_watchdog("iTCO_wdt");
        assert!(matches!(
            Watchdog::find(&device, directory.path(), true),
            Err(WatchdogError::VirtualMachine { .. })
        ));
        assert_eq!(
            Watchdog::find(&device, directory.path(), false).unwrap().timeout(),
            Duration::from_secs(60)
        );
        let (directory, device) = mock_watchdog("Software Watchdog");
        assert!(matches!(
            Watchdog::find(&device, directory.path(), false),
            Err(WatchdogError::Software { .. })
        ));
        assert!(Watchdog::find(Path::new("/dev/watchdog9"), directory.path(), false).is_err());
    }

    #[test]
    fn ipmi_watchdog_is_read_from_module_parameters() {
        let directory = tempfile::tempdir().unwrap();
        let class = directory.path().join("class/watchdog");
        let module = directory.path().join("module/ipmi_watchdog/parameters");
        let find = |device: &str| Watchdog::find(Path::new(device), &class, false);
        assert!(matches!(
            find("/dev/watchdog"),
            Err(WatchdogError::Unreadable { path, .. }) if path.ends_with("watchdog0/identity")
        ));
        fs::create_dir_all(&module).unwrap();
        fs::write(module.join("timeout"), "10\n").unwrap();
        fs::write(module.join("action"), "reset\n").unwrap();
        assert_eq!(find("/dev/watchdog").unwrap().timeout(), Duration::from_secs(10));
        assert!(find("/dev/watchdog1").is_err(), "the IPMI parameters apply only to the first watchdog");
        fs::write(module.join("action"), "none\n").unwrap();
        assert!(matches!(find("/dev/watchdog"), Err(WatchdogError::NoReset { .. })));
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
