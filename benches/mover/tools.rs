//! Archives and restores a workload with one tool.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use harness::s3::{ACCESS_KEY, BUCKET, S3Server, SECRET_KEY};
use harness::{
    Ask, Daemon, Process, Request, Settings, TEST_VARIABLE, Testbed, TestbedSettings, json, known,
};

use crate::files::{self, MIB};
use crate::machine::ProcessStats;
use crate::slow_fs::{Counts, SlowFileSystem};
use crate::{Options, Workload, library};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
const PHASE_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub enum Tool {
    Mover,
    /// The mover's code for a destination, without the daemon and the embedded Lustre.
    Library,
    LhsmtoolPosix(PathBuf),
    Rclone(PathBuf),
    Cp,
    Dd {
        direct: bool,
    },
}

impl Tool {
    pub fn name(&self) -> &str {
        match self {
            Self::Mover => "mover",
            Self::Library => "mover, no HSM",
            Self::LhsmtoolPosix(_) => "lhsmtool_posix",
            Self::Rclone(_) => "rclone",
            Self::Cp => "cp, sync",
            Self::Dd { direct: false } => "dd, sync",
            Self::Dd { direct: true } => "dd direct, sync",
        }
    }
}

/// The measurements of the archives or the restores of one run.
#[derive(Debug, Clone, Copy, Default)]
pub struct Phase {
    pub seconds: f64,
    pub cpu_seconds: Option<f64>,
    pub peak_mib: Option<f64>,
    pub allocated_mib: u64,
    /// The calls to the archive, if they were counted.
    pub counts: Option<Counts>,
}

/// Returns the archive and the restore phase, or `None` if the workload needs a server that is not available.
pub fn round_trip(tool: &Tool, workload: Workload, options: &Options) -> Option<[Phase; 2]> {
    let files = workload.files(options);
    let directory = tempfile::tempdir_in(&options.archives).expect("cannot create the archive");
    let storage = &directory.path().canonicalize().unwrap();
    let s3 = if workload.uses_s3() { Some(S3Server::start(storage)?) } else { None };
    let slow = if workload == Workload::SmallLatency { Some(SlowFileSystem::mount(storage)?) } else { None };
    let archive = slow.as_ref().map_or(storage.as_path(), SlowFileSystem::mount_point);

    let bed =
        &TestbedSettings::new("bench").mounts(1).parameter(&format!("max_requests={}", files.count)).start();
    let limit = options.concurrency;
    let daemon =
        Daemon::start(bed, &Settings::new().line(format!("max_archive {limit}\nmax_restore {limit}")));
    let data = &bed.mount(0).join("data");
    let site = Site { options, workload, bed, daemon, data, archive, s3 };
    files.create(data);
    files::sync(data);
    files::evict(data);
    let phases = [(Ask::Archive, storage), (Ask::Restore, data)].map(|(action, target)| {
        let mut phase = site.run(tool, action);
        phase.counts = slow.as_ref().map(SlowFileSystem::take_counts);
        files::sync(target);
        Phase { allocated_mib: files::evict(target) / MIB, ..phase }
    });
    files.check(data);
    Some(phases)
}

struct Site<'a> {
    options: &'a Options,
    workload: Workload,
    bed: &'a Testbed,
    daemon: Daemon<'a>,
    data: &'a Path,
    archive: &'a Path,
    s3: Option<S3Server>,
}

impl Site<'_> {
    fn run(&self, tool: &Tool, action: Ask) -> Phase {
        let programs = self.bed.programs();
        let is_restore = matches!(action, Ask::Restore);
        let ends = |archive: PathBuf| {
            if is_restore { [archive, self.data.into()] } else { [self.data.into(), archive] }
        };
        let [source, target] = ends(self.archive.into());
        match tool {
            Tool::Mover => {
                let program = programs.path("coordinatool-mover");
                let command = || {
                    let mut command = self.copytool(&program, self.bed.liblustreapi());
                    command.args(&self.options.mover_option);
                    command
                };
                succeed(command().arg("--adopt"));
                self.time_requests(command(), action)
            }
            Tool::Library => self.time_library(is_restore),
            Tool::LhsmtoolPosix(program) => self
                .time_requests(self.copytool(program, &programs.path("libcoordinatool_client.so")), action),
            Tool::Rclone(program) => self
                .time_copy(self.rclone(program).args(ends(format!(":s3:{BUCKET}/bench").into())), is_restore),
            Tool::Cp => self.time_copy(
                Command::new("cp").args(["-rT", "--reflink=never"]).args([source, target]),
                is_restore,
            ),
            Tool::Dd { direct } => {
                let mut command = Command::new("dd");
                command.args([format!("if={}/0", source.display()), format!("of={}/0", target.display())]);
                let flags: &[&str] = if *direct { &["bs=16M", "oflag=direct"] } else { &["bs=1M"] };
                self.time_copy(command.args(flags), is_restore)
            }
        }
    }

    /// Queues all requests first, which keeps the MDT's polling interval out of the measurement.
    fn time_requests(&self, copytool: Command, action: Ask) -> Phase {
        let lustre = self.bed.lustre();
        let paths = self.workload.files(self.options).paths(self.data);
        if matches!(action, Ask::Restore) {
            lustre.request(Ask::Release, &paths, &Request::default());
        }
        lustre.request(action, &paths, &Request::default());
        self.daemon.wait_known(paths.len() as u64);
        files::sync(self.data);

        // The embedded Lustre ends a restore by copying the data again, whereas a real one swaps two layouts.
        // For a single file, the clock stops when that copy begins.
        let shape = || paths[0].metadata().map(|stat| (stat.len(), stat.modified().unwrap())).unwrap();
        let released_shape = shape();
        let mut peer = self.daemon.connect();
        let mut is_done = || {
            (paths.len() == 1 && shape() != released_shape)
                || known(&peer.ask(&json!({"command": "status", "verbose": 4}))) == 0
        };
        let start = Instant::now();
        let mut process = Process::spawn("copytool", copytool, &self.bed.log_path("copytool"));
        while !is_done() {
            assert!(process.is_running() && start.elapsed() < PHASE_TIMEOUT, "the requests did not complete");
            std::thread::sleep(POLL_INTERVAL);
        }
        let seconds = start.elapsed().as_secs_f64();
        let stats = ProcessStats(process.id());
        let cpu_seconds = Some(stats.cpu().as_secs_f64());
        let peak_mib = Some(stats.memory().1);
        self.daemon.wait_known(0);
        assert!(
            lustre.ledger().iter().all(|entry| entry.has_ended() && entry.errno() == 0),
            "a request failed"
        );

        process.kill();
        Phase { seconds, cpu_seconds, peak_mib, ..Phase::default() }
    }

    fn time_library(&self, is_restore: bool) -> Phase {
        let destination = library::open(&self.root(), self.s3.is_some());
        let paths = self.workload.files(self.options).paths(self.data);
        if is_restore {
            paths.iter().try_for_each(fs::remove_file).unwrap();
        }
        files::sync(self.data);

        let start = Instant::now();
        let copy = if is_restore { library::restore } else { library::archive };
        library::for_each_file(&*destination, &paths, self.options.concurrency, copy);
        Phase { seconds: start.elapsed().as_secs_f64(), ..Phase::default() }
    }

    fn root(&self) -> String {
        self.s3.as_ref().map_or(self.archive.display().to_string(), |server| server.url("bench"))
    }

    fn time_copy(&self, command: &mut Command, is_restore: bool) -> Phase {
        if is_restore {
            fs::remove_dir_all(self.data).and_then(|()| fs::create_dir(self.data)).unwrap();
        }
        files::sync(self.data);
        let start = Instant::now();
        succeed(command);
        if is_restore {
            files::sync(self.data);
        } else if self.s3.is_none() {
            files::sync(self.archive);
        }
        Phase { seconds: start.elapsed().as_secs_f64(), ..Phase::default() }
    }

    fn copytool(&self, program: &Path, library: &Path) -> Command {
        let mut preload = library.display().to_string();
        if self.workload == Workload::Latency {
            let source = self.bed.directory().join("latency.c");
            let object = source.with_extension("so");
            fs::write(&source, include_str!("latency.c")).unwrap();
            succeed(Command::new("cc").args(["-O2", "-shared", "-fPIC", "-o"]).args([&object, &source]));
            preload = format!("{preload}:{}", object.display());
        }
        let mut command = Command::new(program);
        command
            .args(["--quiet", "--hsm-root", &self.root()])
            .arg(self.bed.mount(0))
            .env_clear()
            .env("LD_LIBRARY_PATH", self.bed.liblustreapi().parent().unwrap())
            .env("LD_PRELOAD", preload)
            .env("SLOW_DIRECTORY", self.archive)
            .env("COORDINATOOL_CONF", self.bed.configuration())
            .env("COORDINATOOL_CLIENT_ID", "bench")
            .env(TEST_VARIABLE, self.bed.directory());
        command
    }

    fn rclone(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command
            .args(["copy", "--config=/dev/null", "--s3-provider=Minio", "--s3-no-check-bucket"])
            .arg(format!("--s3-endpoint=http://{}", self.s3.as_ref().unwrap().address()))
            .arg(format!("--transfers={}", self.options.concurrency))
            .env_clear()
            .env("HOME", self.bed.directory())
            .envs([("RCLONE_S3_ACCESS_KEY_ID", ACCESS_KEY), ("RCLONE_S3_SECRET_ACCESS_KEY", SECRET_KEY)]);
        command
    }
}

fn succeed(command: &mut Command) {
    let output = command.output().unwrap_or_else(|error| panic!("cannot run {command:?}: {error}"));
    assert!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
}
