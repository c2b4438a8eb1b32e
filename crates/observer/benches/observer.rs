//! Measures the observer on a server with 32 OSTs and 100 MB of `job_stats`. If `LUSTREFS_EXPORTER` is the
//! path of lustrefs-exporter, also measures that program for comparison. Before that, measures the ranking
//! of 100,000 job ids.
//!
//! The input files come from a real OST. The exporter's `lctl` is replaced by `cat`, which uses less CPU than
//! the real `lctl`.
#![allow(clippy::unwrap_used, reason = "a benchmark may panic on any error")]

#[path = "../tests/many_jobs/mod.rs"]
mod many_jobs;
#[path = "../tests/printed/mod.rs"]
mod printed;

use std::collections::HashSet;
use std::fs;
use std::io::{self, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use harness::{Process, TestDirectory, poll, wait_limit, write_program};

const OSTS: usize = 32;

fn main() {
    measure_ranking();
    let directory = TestDirectory::new("observer");
    let root = directory.path();
    write_server(root);
    let observer = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_coordinatool-observer"));
        command.arg("--root").arg(root);
        Server::start(command, "--listen=127.0.0.1:", root)
    };
    let ours = observer();
    // Wait for six readings of the sources with a 10 s period, and one reading of the other sources.
    std::thread::sleep(Duration::from_secs(57));
    let (our_series, cpu) = ours.scrape("observer, one minute of operation");
    if let Some(program) = std::env::var_os("LUSTREFS_EXPORTER") {
        let (theirs, their_cpu) =
            Server::start(Command::new(program), "--port=", root).scrape("lustrefs-exporter, one scrape");
        let [only_ours, only_theirs] =
            [our_series.difference(&theirs), theirs.difference(&our_series)].map(|series| {
                series
                    .map(|line| line.split(['{', ' ']).next().unwrap())
                    .collect::<std::collections::BTreeSet<_>>()
            });
        println!(
            "CPU time ratio (observer / exporter): {:.2}; {} series are identical",
            cpu / their_cpu,
            our_series.intersection(&theirs).count()
        );
        println!(
            "metrics with series only in the observer: {only_ours:?}\nmetrics with series only in the \
             exporter: {only_theirs:?}"
        );
    }

    let file = root.join("sys/fs/lustre/obdfilter/testfs0-OST0000/stats");
    fs::remove_file(&file).unwrap();
    assert!(Command::new("mkfifo").arg(file).status().unwrap().success());
    let stuck = observer();
    let answer = |_| {
        std::thread::sleep(Duration::from_millis(50));
        let begun = Instant::now();
        stuck.get();
        begun.elapsed()
    };
    println!(
        "slowest of 100 responses while a file read is blocked: {:.1?}",
        (0..100).map(answer).max().unwrap()
    );
}

fn measure_ranking() {
    const TARGETS: usize = 8;
    let parameters = printed::parameters();
    let (_, text) = parameters.iter().find(|(name, _)| name.ends_with("OST0000.job_stats")).unwrap();
    let real_job = text.split("- job_id:").nth(1).unwrap().split_inclusive('\n').skip(1);
    let other_lines: String = real_job.filter(|line| !line.contains("write_bytes")).collect();
    let cost = many_jobs::check_ranking(TARGETS, &other_lines);
    println!("{} active job ids on each of {TARGETS} OSTs: {cost}", many_jobs::JOBS);
}

struct Server(Process, u16);

impl Server {
    fn start(mut command: Command, port_option: &str, root: &Path) -> Self {
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        command.arg(format!("{port_option}{port}")).env("PATH", root).current_dir(root);
        Self(Process::spawn("server", command, &root.join("log")), port)
    }

    fn get(&self) -> String {
        let mut stream = poll(wait_limit(), || TcpStream::connect(("127.0.0.1", self.1)).ok()).unwrap();
        stream.write_all(b"GET /metrics?jobstats=true HTTP/1.0\r\n\r\n").unwrap();
        io::read_to_string(stream).unwrap()
    }

    /// Returns the server's series, and the CPU seconds that the server and its child processes have used.
    fn scrape(self, label: &str) -> (HashSet<String>, f64) {
        let text = self.get();
        assert!(text.contains("lustre_job_write_bytes_total{"), "{text:.500}");
        let series: HashSet<_> = text
            .lines()
            .filter(|line| line.starts_with("lustre_") || line.starts_with("recovery_"))
            .map(str::to_owned)
            .collect();
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.0.id())).unwrap();
        let cpu = stat.split(' ').skip(13).take(4).map(|ticks| ticks.parse::<f64>().unwrap() / 100.0).sum();
        println!("{label}: {cpu:.2} s of CPU, {} series", series.len());
        (series, cpu)
    }
}

/// Writes the server's parameters twice: as files for the observer, and as `lctl get_param` output for the
/// exporter.
fn write_server(root: &Path) {
    let [mut parameters, mut jobs, mut not_asked_for] = [const { String::new() }; 3];
    let mut all = printed::parameters();
    // The exporter skips the lines between the export statistics and the next `obdfilter` parameter.
    all.sort_by_key(|(name, _)| name.starts_with("obdfilter"));
    for (name, mut text) in all.into_iter().filter(|(name, _)| name.contains(".testfs0-OST0000.")) {
        let listing = if name.ends_with(".job_stats") {
            let job = text
                .split("- job_id:")
                .find(|job| job.contains("hist: { 512K"))
                .unwrap()
                .split_once('\n')
                .unwrap()
                .1;
            let all: Vec<_> = (0..100_000_000 / OSTS / job.len())
                .map(|id| format!("- job_id:          dd.{id}\n{job}"))
                .collect();
            text = format!("job_stats:\n{}", all.concat());
            &mut jobs
        } else if name.ends_with(".uuid") || name.ends_with(".mntdev") {
            &mut not_asked_for
        } else {
            &mut parameters
        };
        for name in (0..OSTS).map(|ost| name.replace("OST0000", &format!("OST{ost:04x}"))) {
            *listing += &format!("{name}={}{text}", if text.lines().count() > 1 { "\n" } else { "" });
            let path = root.join("sys/fs/lustre").join(printed::path(&name));
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, &text).unwrap();
        }
    }
    println!("{OSTS} OSTs, {} MB of job_stats", jobs.len() / 1_000_000);
    fs::write(root.join("parameters"), parameters).unwrap();
    fs::write(root.join("jobs"), jobs).unwrap();
    write_program(
        &root.join("lctl"),
        "#!/bin/sh\ncase $2 in *job_stats) exec /bin/cat jobs ;; *) exec /bin/cat parameters ;; esac\n",
    );
    write_program(&root.join("lnetctl"), "#!/bin/sh\n");
}
