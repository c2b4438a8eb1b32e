//! A site to look at: servers whose figures move, their observers, and the page. Run by `tests/demo_web.sh`.
//!
//! The observers are the real ones; the files that they read are written here, in the form that Lustre gives them.
#![allow(clippy::unwrap_used, reason = "a demo ends with what is wrong")]

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use coordinatool_web::accounts::Accounts;
use coordinatool_web::ask::now;
use coordinatool_web::figures::Component;
use coordinatool_web::history::History;

/// Seconds between two changes of all figures.
const TICK: u64 = 5;
/// How long ago the history begins, in seconds.
const PAST: u64 = 6 * 3600;
/// Who may log in.
const USER: (&str, &str) = ("demo", "demo-demo-demo");

/// A target and what it does.
struct Target {
    name: String,
    server: usize,
    /// Of all that its kind does.
    part: f64,
    counted: [f64; 4],
}

impl Target {
    fn component(&self) -> Component {
        Component::of(&self.name).unwrap()
    }

    /// What happens in a second, from 0 to 1: waves of jobs, each file system with its own.
    fn load(&self, at: u64) -> f64 {
        let hour = at as f64 / 3600.0 + self.name.len() as f64;
        let wave = (hour * 5.0).sin() * 0.3 + (hour * 1.7).sin() * 0.2 + 0.5;
        let number: f64 = self.name.bytes().map(f64::from).sum();
        let own = (hour * 40.0 + number).sin() * 0.1;
        (wave + own).clamp(0.02, 1.0) * self.part
    }

    /// Bytes read, bytes written and operations in a second.
    fn pace(&self, at: u64) -> [f64; 3] {
        let load = self.load(at);
        match self.component() {
            Component::Ost => [load * 1.4e9, self.load(at + 1000) * 0.9e9, 0.0],
            _ => [0.0, 0.0, load * 24_000.0],
        }
    }

    /// How full it is.
    fn full(&self) -> f64 {
        let number = self.name.bytes().next_back().map_or(0.0, |last| f64::from(last % 16));
        if self.name.ends_with("OST0005") { 0.94 } else { 0.55 + number / 80.0 }
    }

    /// Counts what has happened in some seconds, and writes its files.
    fn go_on(&mut self, root: &Path, at: u64, seconds: u64) {
        let [read, written, operations] = self.pace(at).map(|pace| pace * seconds as f64);
        for (counted, more) in self.counted.iter_mut().zip([read, written, operations, operations * 180.0]) {
            *counted += more;
        }
        let [read, written, operations, time] = self.counted;
        let lustre = root.join("sys/fs/lustre");
        let write = |path: String, text: String| {
            let path = lustre.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            // Whole, as the kernel gives it.
            let new = path.with_extension("new");
            fs::write(&new, text).unwrap();
            fs::rename(new, path).unwrap();
        };
        let name = &self.name;
        let size = 120_u64 << 30;
        let disk = format!("osd-ldiskfs/{name}");
        for (file, value) in [
            ("kbytestotal", size.to_string()),
            ("kbytesavail", ((size as f64 * (1.0 - self.full())) as u64).to_string()),
            ("filestotal", "400000000".to_owned()),
            ("filesfree", "310000000".to_owned()),
            ("fstype", "ldiskfs".to_owned()),
            ("mntdev", format!("/dev/mapper/{}", name.to_lowercase())),
        ] {
            write(format!("{disk}/{file}"), value + "\n");
        }
        let (directory, file, text) = match self.component() {
            Component::Ost => {
                let bytes = |name: &str, sum: f64| {
                    format!("{name} {} samples [bytes] 4096 4194304 {} 1\n", (sum / 1e6) as u64, sum as u64)
                };
                ("obdfilter", "stats", bytes("read_bytes", read) + &bytes("write_bytes", written))
            }
            _ => {
                let mut text = String::new();
                for (operation, part) in [
                    ("open", 0.25),
                    ("close", 0.25),
                    ("getattr", 0.3),
                    ("unlink", 0.05),
                    ("mkdir", 0.01),
                    ("setattr", 0.14),
                ] {
                    let (count, sum) = ((operations * part) as u64, (time * part) as u64);
                    writeln!(text, "{operation} {count} samples [usecs] 4 90000 {sum} 1").unwrap();
                }
                ("mdt", "md_stats", text)
            }
        };
        write(format!("{directory}/{name}/{file}"), text);
        write(format!("{directory}/{name}/num_exports"), "412\n".to_owned());
        let recovery = match name.ends_with("OST0002") {
            true => {
                "status: RECOVERING\ntime_remaining: 95\nconnected_clients: 380/412\ncompleted_clients: 377\n"
            }
            false => "status: COMPLETE\nrecovery_duration: 12\ncompleted_clients: 412/412\n",
        };
        write(format!("{directory}/{name}/recovery_status"), recovery.to_owned());
    }
}

/// Ends with this program.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn main() {
    let numbers: Vec<usize> = std::env::args().skip(1).map(|word| word.parse().unwrap()).collect();
    let (osts, servers) = (numbers.first().copied().unwrap_or(24), numbers.get(1).copied().unwrap_or(4));
    let directory = tempfile::tempdir().unwrap();
    let root = |server: usize| directory.path().join(format!("server{server}"));
    let mut targets = Vec::new();
    for (file_system, part) in [("scratch", 2), ("home", 1)] {
        let own = osts * part / 3;
        let names = (0..2).map(|mdt| format!("{file_system}-MDT{mdt:04x}"));
        let names = names.chain((0..own).map(|ost| format!("{file_system}-OST{ost:04x}")));
        for (number, name) in names.enumerate() {
            // One is slow.
            let part = if name == "scratch-OST0007" { 0.15 } else { part as f64 / 2.0 };
            targets.push(Target { name, server: number % servers, part, counted: [0.0; 4] });
        }
    }

    let example = std::env::current_exe().unwrap();
    let programs = example.parent().unwrap().parent().unwrap();
    let state = directory.path().join("web");
    let history = History::open(&state.join("history")).unwrap();
    let begun = now();
    println!("Writing the history of {} targets ...", targets.len());
    for target in &targets {
        for at in (begun - PAST..begun).step_by(10) {
            let [read, written, operations] = target.pace(at);
            let full = target.full() as f32;
            let figures: Vec<f32> = match target.component() {
                Component::Ost => vec![
                    read as f32,
                    written as f32,
                    (read / 1e6) as f32,
                    (written / 1e6) as f32,
                    full,
                    0.2,
                    412.0,
                ],
                _ => {
                    let operations = operations as f32;
                    let parts = [0.25, 0.25, 0.3, 0.14, 0.0, 0.01, 0.05, 0.0].map(|part| part * operations);
                    [&[operations, 180.0][..], &parts, &[full, 0.2, 412.0]].concat()
                }
            };
            history.note(&target.name, at, &figures).unwrap();
        }
    }

    let mut running = Vec::new();
    for server in 0..servers {
        let root = root(server);
        fs::create_dir_all(root.join("sys/fs/lustre")).unwrap();
        fs::write(root.join("sys/fs/lustre/health_check"), "healthy\n").unwrap();
        fs::write(root.join("sys/fs/lustre/version"), "2.15.5\n").unwrap();
        let address = format!("127.0.0.{}:32221", 11 + server);
        let mut observer = Command::new(programs.join("coordinatool-observer"));
        observer.args(["--listen", &address, "--root"]).arg(&root);
        running.push(Running(observer.spawn().unwrap()));
    }
    Accounts::of(&state).add(USER.0, USER.1).unwrap();
    // One more than there are: it does not answer.
    let mut page = Command::new(programs.join("coordinatool-web"));
    page.arg("--observe").arg(format!("127.0.0.[11-{}]", 11 + servers)).arg("--state-dir").arg(&state);
    running.push(Running(page.spawn().unwrap()));
    println!("http://127.0.0.1:8043/ shows {} targets. Log in as {} with {}.", targets.len(), USER.0, USER.1);

    loop {
        for target in &mut targets {
            target.go_on(&root(target.server), now(), TICK);
        }
        std::thread::sleep(Duration::from_secs(TICK));
    }
}
