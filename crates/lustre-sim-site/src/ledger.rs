//! The ledger, which records what actually happened on the site, and the hold points at which a test can
//! pause a program.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use crate::exit::{Exit, Result};
use crate::host::Host;
use crate::site::Site;

impl Site {
    /// Appends the line `HOST EVENT SERIAL DETAIL` to `SITE/ledger`.
    pub fn record_event(&self, host: &str, event: &str, serial: &str, detail: &str) -> io::Result<()> {
        let mut ledger = OpenOptions::new().create(true).append(true).open(self.directory.join("ledger"))?;
        ledger.write_all(format!("{host} {event} {serial} {detail}\n").as_bytes())
    }

    /// Marks a disk as in use by a program until the returned file is closed. If another program uses the
    /// disk or it is mounted, the claim still succeeds, but a violation is recorded in the ledger.
    pub fn claim(&self, host: &str, program: &str, serial: &str) -> io::Result<File> {
        let claim = File::open(self.disk_path(serial))?;
        if flock(&claim, FlockOperation::NonBlockingLockExclusive).is_err() {
            self.record_event(
                host,
                "VIOLATION",
                serial,
                &format!("{program} while another program uses it"),
            )?;
        }
        flock(&claim, FlockOperation::NonBlockingLockShared)?;
        for user in self.mounting_hosts(serial) {
            self.record_event(
                host,
                "VIOLATION",
                serial,
                &format!("{program} while it is mounted on {user}"),
            )?;
        }
        for user in self.importers_of_disk(serial)? {
            self.record_event(host, "VIOLATION", serial, &format!("{program} while {user} has its pool"))?;
        }
        Ok(claim)
    }
}

impl Host {
    /// Blocks while the file `SITE/holds/SERIAL.POINT` exists, and creates `SERIAL.POINT.reached` to notify
    /// the test. Fails if the hold file contains `fail`. The caller must not hold the site's lock.
    pub fn wait_at_hold_point(&self, serial: &str, point: &str) -> Result {
        let hold = self.directory.join("holds").join(format!("{serial}.{point}"));
        if hold.exists() {
            fs::write(hold.with_file_name(format!("{serial}.{point}.reached")), &self.name)?;
        }
        while let Ok(text) = fs::read_to_string(&hold) {
            if text.trim() == "fail" {
                return Err(Exit::errno(Errno::IO, format_args!("disk {serial}, {point}")));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }
}
