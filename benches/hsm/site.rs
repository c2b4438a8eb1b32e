//! An embedded Lustre with files to archive, and a no-op copytool that only reports when requests arrive.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use coordinatool_lustre::mount::Mount;
use harness::ledger::Entry;
use harness::{Ask, Lustre, Programs, TestDirectory, poll, wait_limit};
use lustreapi_sys::Fid;
use lustreapi_sys::abi::HP_FLAG_COMPLETED;
use lustreapi_sys::ioctl::HSM_PROGRESS;
use lustreapi_sys::kuc::next_frame;
use rustix::event::{PollFd, PollFlags};
use rustix::time::{ClockId, clock_gettime};

use crate::messages::{self, FIRST_COOKIE, ten_bytes};
use crate::server::Core;

/// A long timeout, so that the MDTs do not expire requests while the machine is busy.
const MDT_REQUEST_TIMEOUT: &str = "active_request_timeout=3600";

/// A file system whose FIDs, and the cookies of whose first MDT, match those of [`messages`].
#[derive(Debug)]
pub struct Site {
    lustre: Lustre,
    mdts: usize,
    files: u32,
    library: PathBuf,
    // This field is last, so that the directory is removed after the other fields are dropped.
    _directory: TestDirectory,
}

impl Site {
    /// Starts a file system with `files` files spread over `mdts` MDTs. Each MDT runs up to `max_requests`
    /// requests.
    ///
    /// # Errors
    /// Fails if the embedded Lustre cannot be built.
    pub fn start(mdts: usize, files: u32, max_requests: u32) -> Result<Self, String> {
        build(&["lustre-sim", "lustre-sim-liblustreapi"])?;
        let programs = Programs::find_lustre();
        let directory = TestDirectory::new("bench-lustre");
        directory.subdirectory("logs");
        let library = programs.provide_liblustreapi(&directory.subdirectory("lib"));
        let parameters =
            [format!("max_requests={max_requests}"), "loop_period=1".into(), MDT_REQUEST_TIMEOUT.into()];
        let first = ["--wall".to_owned(), (FIRST_COOKIE - 1).to_string()];
        let lustre = Lustre::start(&programs, &directory, mdts, 1, &parameters, &first);
        let site = Self { lustre, mdts, files, library, _directory: directory };
        for mdt in 0..mdts {
            site.lustre.make_directory(&format!("mdt{mdt}"), mdt);
        }
        for number in 0..files {
            let path = site.mount().join(format!("mdt{}/{number}", number as usize % mdts));
            std::fs::write(&path, "x").map_err(|error| format!("{}: {error}", path.display()))?;
            site.lustre.adopt(&path, &messages::fid(number).to_string());
        }
        Ok(site)
    }

    /// Returns the mount point.
    pub fn mount(&self) -> &Path {
        self.lustre.mount(0)
    }

    /// Returns the library that a program must preload to see the mount as Lustre.
    pub fn library(&self) -> &Path {
        &self.library
    }

    /// Waits until `count` copytools are registered with every MDT.
    pub fn wait_agents(&self, count: usize) {
        let there = poll(wait_limit(), || (self.lustre.agents() == count * self.mdts).then_some(()));
        assert!(
            there.is_some(),
            "found {} copytool registrations; expected {count} per MDT",
            self.lustre.agents()
        );
    }

    /// Requests the archiving of all files, each with unique request data.
    ///
    /// # Errors
    /// Returns the file system's error.
    pub fn archive_all(&self) -> Result<(), String> {
        let client = self.lustre.client();
        (0..self.files).try_for_each(|number| {
            let fid = messages::fid(number);
            let data = ten_bytes(number);
            let asked = client.request_fids(Ask::Archive as u32, 1, 0, &[fid], data.as_bytes());
            asked.map_err(|error| error.to_string())
        })
    }

    /// Completes a request at its MDT, as a copytool would.
    ///
    /// # Errors
    /// Returns the file system's error.
    pub fn end(&self, number: u32) -> Result<(), String> {
        let Fid { seq, oid, ver } = messages::fid(number);
        let cookie = messages::cookie(number);
        let words =
            [seq, u64::from(oid) | u64::from(ver) << 32, cookie, 0, u64::MAX, HP_FLAG_COMPLETED.into()];
        let progress: Vec<u8> = words.into_iter().flat_map(u64::to_ne_bytes).collect();
        let root = File::open(self.mount()).map_err(|error| error.to_string())?;
        let ended = self.lustre.client().ioctl("end", HSM_PROGRESS, &progress, root.as_fd());
        ended.map(drop).map_err(|error| error.to_string())
    }

    /// Waits until the file system has `count` requests that were each delivered once and, depending on
    /// `ended`, are all completed or all still running.
    ///
    /// # Errors
    /// Fails if that state is not reached in time.
    pub fn check(&self, count: usize, ended: bool) -> Result<(), String> {
        let right = |entry: &Entry| entry.deliveries == 1 && entry.has_ended() == ended && entry.errno() == 0;
        poll(wait_limit(), || {
            let ledger = self.lustre.ledger();
            (ledger.len() == count && ledger.iter().all(right)).then_some(())
        })
        .ok_or_else(|| {
            format!(
                "expected {count} requests that were each delivered once{}",
                if ended { " and completed" } else { "" }
            )
        })
    }
}

/// Builds these packages with the profile of this benchmark. Cargo has already built the daemon.
pub fn build(packages: &[&str]) -> Result<(), String> {
    // CI has built the whole workspace. A smaller selection would compile the dependencies again with other features.
    if std::env::var_os("COORDINATOOL_TEST_BUILT").is_some() {
        return Ok(());
    }
    let directory = harness::profile_directory();
    let directory =
        directory.file_name().ok_or("cannot determine the build profile from the executable's path")?;
    let profile = if directory == "debug" { "dev".as_ref() } else { directory };
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(["build", "--quiet"]).args(packages.iter().flat_map(|package| ["-p", package]));
    command.arg("--profile").arg(profile).current_dir(env!("CARGO_MANIFEST_DIR"));
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{command:?}: {status}")),
        Err(error) => Err(format!("{command:?}: {error}")),
    }
}

/// Returns the monotonic time since boot, which is comparable across processes.
pub fn now() -> Duration {
    let time = clock_gettime(ClockId::Monotonic);
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// A process that runs [`run_noop_copytool`] on the daemon's core.
#[derive(Debug)]
pub struct BareCopytool(Child);

impl BareCopytool {
    /// Starts the copytool and waits until it is registered.
    pub fn start(site: &Site) -> Self {
        let mut command =
            Core::Server.command(std::env::current_exe().expect("cannot find the benchmark executable"));
        command.arg("--copytool").arg(site.mount()).env("LD_PRELOAD", site.library());
        let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
        let copytool = Self(child.expect("cannot start the copytool"));
        site.wait_agents(1);
        copytool
    }

    /// Waits for the next action list and returns its arrival time.
    ///
    /// # Errors
    /// Fails if the copytool has exited.
    pub fn next(&mut self) -> Result<Duration, String> {
        let mut stamp = [0; 8];
        let output = self.0.stdout.as_mut().ok_or("the copytool's output is not piped")?;
        output
            .read_exact(&mut stamp)
            .map_err(|error| format!("cannot read from the bare copytool: {error}"))?;
        Ok(Duration::from_nanos(u64::from_ne_bytes(stamp)))
    }
}

impl Drop for BareCopytool {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Registers as a copytool and writes the arrival time of each action list to standard output, as 8 bytes of
/// nanoseconds.
///
/// # Errors
/// Fails if registration fails or a frame is invalid.
pub fn run_noop_copytool(mount: &Path) -> Result<(), String> {
    // Keep the mount open, because closing its descriptor ends the registration.
    let mount = Mount::open(mount, None).map_err(|error| error.to_string())?;
    let pipe = mount.register(&[]).map_err(|error| error.to_string())?;
    let mut pending = Vec::new();
    let mut buffer = vec![0; 64 << 10];
    loop {
        let mut ready = [PollFd::new(&pipe, PollFlags::IN)];
        rustix::event::poll(&mut ready, None).map_err(|error| error.to_string())?;
        let count = rustix::io::read(&pipe, &mut buffer).map_err(|error| error.to_string())?;
        let came = now();
        if count == 0 {
            return Ok(());
        }
        pending.extend_from_slice(&buffer[..count]);
        while let Some((_, length)) = next_frame(&pending).map_err(|error| error.to_string())? {
            pending.drain(..length);
            let stamp = u64::try_from(came.as_nanos()).unwrap_or(u64::MAX).to_ne_bytes();
            let mut output = std::io::stdout().lock();
            output.write_all(&stamp).and_then(|()| output.flush()).map_err(|error| error.to_string())?;
        }
    }
}
