//! What really happened, whatever anybody believes; and the points at which a test can hold a program.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use crate::exit::{Exit, Result};
use crate::host::Host;
use crate::site::Site;

impl Site {
    /// Adds `HOST WHAT SERIAL DETAIL` to `SITE/ledger`.
    pub fn note(&self, host: &str, what: &str, serial: &str, detail: &str) -> io::Result<()> {
        let mut ledger = OpenOptions::new().create(true).append(true).open(self.directory.join("ledger"))?;
        ledger.write_all(format!("{host} {what} {serial} {detail}\n").as_bytes())
    }

    /// A program begins to use a disk, until the file is closed. Nothing keeps it from that, but the ledger tells if another one
    /// uses the disk, or if it is mounted.
    pub fn claim(&self, host: &str, program: &str, serial: &str) -> io::Result<File> {
        let claim = File::open(self.disk_path(serial))?;
        if flock(&claim, FlockOperation::NonBlockingLockExclusive).is_err() {
            self.note(host, "VIOLATION", serial, &format!("{program} while another program uses it"))?;
        }
        flock(&claim, FlockOperation::NonBlockingLockShared)?;
        for user in self.users(serial) {
            self.note(host, "VIOLATION", serial, &format!("{program} while it is mounted on {user}"))?;
        }
        Ok(claim)
    }
}

impl Host {
    /// Waits while `SITE/holds/SERIAL.POINT` is there, and says so by `SERIAL.POINT.reached`. Fails if it has `fail` in it. The
    /// site must not be locked.
    pub fn pass(&self, serial: &str, point: &str) -> Result {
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
