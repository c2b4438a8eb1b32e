//! Runs the observer as a process, with a Lustre file that blocks forever and with failing plugins.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use serde_json::Value;

/// Long enough for any step on a heavily loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

struct Observer {
    process: Child,
    address: PathBuf,
    root: tempfile::TempDir,
}

impl Observer {
    /// Starts an observer whose `health_check` is readable and whose `job_stats` blocks forever, because it
    /// is a FIFO without a writer.
    fn start(options: &[&str]) -> Self {
        let root = tempfile::tempdir().unwrap();
        let lustre = root.path().join("sys/fs/lustre");
        fs::create_dir_all(lustre.join("obdfilter/testfs0-OST0000")).unwrap();
        fs::write(lustre.join("health_check"), "healthy\n").unwrap();
        let pipe = lustre.join("obdfilter/testfs0-OST0000/job_stats");
        assert!(Command::new("mkfifo").arg(pipe).status().unwrap().success());
        let address = root.path().join("address");
        let process = start(root.path(), &address, options);
        Self { process, address, root }
    }

    fn get(&self, path: &str) -> String {
        let address = wait("the listening address", || {
            fs::read_to_string(&self.address).ok().filter(|text| !text.is_empty())
        });
        let mut stream = TcpStream::connect(address).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).unwrap();
        text.split_once("\r\n\r\n").unwrap().1.to_owned()
    }

    fn source(&self, name: &str) -> Value {
        let all: Value = serde_json::from_str(&self.get("/api/v1/observer")).unwrap();
        all["sources"][name].clone()
    }

    /// Counts the running reader processes of the `jobs` source.
    fn readers(&self) -> usize {
        let ours = self.root.path().to_str().unwrap();
        let is_reader = |entry: &fs::DirEntry| {
            let line = fs::read(entry.path().join("cmdline")).unwrap_or_default();
            let line = String::from_utf8_lossy(&line).into_owned();
            line.contains(ours) && line.contains("\0read\0jobs")
        };
        fs::read_dir("/proc").unwrap().flatten().filter(is_reader).count()
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn start(root: &Path, address: &Path, options: &[&str]) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_coordinatool-observer"));
    command.args(["--listen", "127.0.0.1:0", "--address-file"]).arg(address);
    command.arg("--root").arg(root).arg("--run-dir").arg(root.join("run"));
    command.arg("--plugins").arg(root.join("plugins"));
    command.env("PATH", path_with_mocks(root)).stderr(fs::File::create(root.join("log")).unwrap());
    command.args(options).spawn().unwrap()
}

fn path_with_mocks(root: &Path) -> String {
    format!("{}:/usr/bin:/bin", root.join("bin").display())
}

/// Installs or replaces a mock program atomically.
fn mock(root: &Path, name: &str, script: &str) {
    fs::create_dir_all(root.join("bin")).unwrap();
    harness::write_program(&root.join("draft"), &format!("#!/bin/sh\n{script}\n"));
    fs::rename(root.join("draft"), root.join("bin").join(name)).unwrap();
}

/// Reads one source once, and returns its facts and metrics.
fn read(root: &Path, source: &str) -> (Value, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_coordinatool-observer"));
    command.arg("--root").arg(root).args(["read", source]).env("PATH", path_with_mocks(root));
    let output = String::from_utf8(command.output().unwrap().stdout).unwrap();
    let (facts, metrics) = output.split_once('\n').unwrap();
    (serde_json::from_str(facts).unwrap(), metrics.to_owned())
}

fn wait<T>(description: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + WAIT_TIMEOUT;
    loop {
        if let Some(found) = probe() {
            return found;
        }
        assert!(Instant::now() < end, "timed out waiting for {description}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_blocked_file_only_affects_its_own_source() {
    let observer = Observer::start(&[]);
    let metrics = wait("the metrics of the readable sources", || {
        Some(observer.get("/metrics")).filter(|text| text.contains("lustre_health_healthy 1\n"))
    });
    assert!(!metrics.contains("lustre_job_"), "{metrics}");
    wait("the blocked reader process", || (observer.readers() == 1).then_some(()));
    let jobs = observer.source("jobs");
    assert!(jobs["reading_seconds"].is_number() && jobs["facts"].is_null(), "{jobs}");
    assert!(observer.get("/metrics").contains("coordinatool_observer_reading_seconds{source=\"jobs\"}"));
}

#[test]
fn a_hung_reader_is_killed_and_reported() {
    let observer = Observer::start(&["--deadline", "1"]);
    let problem =
        wait("the reader timeout", || observer.source("jobs")["problem"].as_str().map(str::to_owned));
    assert_eq!(problem, "timed out after 1 s");
    assert_eq!(observer.readers(), 0);
}

#[test]
fn a_hung_probe_affects_neither_other_targets_nor_other_sources() {
    let mount = tempfile::tempdir().unwrap();
    fs::set_permissions(mount.path(), std::os::unix::fs::PermissionsExt::from_mode(0o700)).unwrap();
    let observer =
        Observer::start(&["--period=1", "--deadline=2", "--probe", mount.path().to_str().unwrap()]);
    let root = observer.root.path();
    mock(root, "lfs", "exec mkdir \"$6\"");

    // The OST's status file blocks forever. The mount appears last, so that no probe sees an incomplete
    // setup.
    let lustre = root.join("sys/fs/lustre");
    for (device, state_file, target) in [
        ("mdc/a-MDT0000-mdc-ff", "mds_server_uuid", "a-MDT0000"),
        ("osc/a-OST0000-osc-ff", "ost_server_uuid", "a-OST0000"),
    ] {
        fs::create_dir_all(lustre.join(device)).unwrap();
        fs::write(lustre.join(device).join(state_file), format!("{target}_UUID\tFULL\n")).unwrap();
    }
    fs::write(lustre.join("mdc/a-MDT0000-mdc-ff/kbytesavail"), "1\n").unwrap();
    let pipe = lustre.join("osc/a-OST0000-osc-ff/kbytesavail");
    assert!(Command::new("mkfifo").arg(pipe).status().unwrap().success());
    fs::create_dir_all(root.join("proc/self")).unwrap();
    let mounts = format!("1@tcp:/a {} lustre rw 0 0\n", mount.path().display());
    fs::write(root.join("proc/self/mounts"), mounts).unwrap();

    let series = [
        "coordinatool_probe_success{target=\"a-MDT0000\"} 1\n",
        "coordinatool_probe_success{target=\"a-OST0000\"} 0\n",
        "lustre_health_healthy 1\n",
    ];
    wait("the results of both probes", || {
        Some(observer.get("/metrics")).filter(|text| series.iter().all(|line| text.contains(line)))
    });
    assert_eq!(observer.source("probe")["facts"]["targets"][1]["failure"]["step"], "request");
}

#[test]
fn a_restarted_observer_starts_no_second_reader() {
    let observer = Observer::start(&[]);
    wait("the blocked reader process", || (observer.readers() == 1).then_some(()));
    let lock = observer.root.path().join("run/jobs.lock");
    wait("the reader's lock file", || lock.exists().then_some(()));
    let root = observer.root.path();
    let command = |options: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_coordinatool-observer"));
        command.arg("--root").arg(root).arg("--run-dir").arg(root.join("run")).args(options);
        command.output().unwrap()
    };
    // Start a reader in the same way as a restarted observer would.
    let refused = wait("the second reader to fail", || {
        Some(command(&["read", "jobs"])).filter(|output| !output.status.success())
    });
    let message = String::from_utf8(refused.stderr).unwrap();
    assert!(
        message.contains("a reader process of a previous observer is still blocked on this source"),
        "{message}"
    );
    let read = command(&["read", "host"]);
    let text = String::from_utf8(read.stdout).unwrap();
    assert!(text.contains(r#""health":{"state":"healthy""#), "{text}");
}

#[test]
fn a_failing_plugin_only_affects_its_own_source() {
    let observer = Observer::start(&["--deadline", "2", "--period", "1"]);
    let folder = observer.root.path().join("plugins");
    fs::DirBuilder::new().mode(0o755).create(&folder).unwrap();
    let good = r#"grep -q '"action":"list"' && echo '{"components": [{"id": "d\"1", "kind": "disk", "state": "failed"}]}'"#;
    let failing = [
        (
            "hangs",
            "echo waiting >&2; sleep 600 & echo $! > ${0%/*}/.child; wait",
            0o755,
            "timed out after 2 s: waiting",
        ),
        ("mute", "exec sleep 600 >&- 2>&-", 0o755, "timed out after 2 s"),
        ("floods", "exec yes", 0o755, "the output is longer than 8388608 bytes"),
        ("crashes", "seq 50000 >&2; echo no array >&2; kill -KILL $$", 0o755, "(SIGKILL): no array"),
        (
            "chatters",
            "echo Connecting ...",
            0o755,
            "cannot parse the plugin's output: expected value at line 1 column 1",
        ),
        (
            "lies",
            r#"echo '{"components": [{"id": "a", "kind": "b", "depends_on": ["sda"]}]}'"#,
            0o755,
            "which is not listed",
        ),
        ("shared", good, 0o775, "is writable by other users; fix this with chmod go-w"),
        ("text", good, 0o644, "is not executable; fix this with chmod +x"),
    ];
    let working = ["one", "two", "two.rpmsave", "two~"].map(|name| (name, good, 0o755, ""));
    for (name, script, mode, _) in failing.iter().chain(&working) {
        let draft = folder.join(".draft");
        harness::write_program(&draft, &format!("#!/bin/sh\n{script}\n"));
        fs::set_permissions(&draft, fs::Permissions::from_mode(*mode)).unwrap();
        fs::rename(draft, folder.join(name)).unwrap();
    }
    let hanging = wait("the child process of the hanging plugin", || {
        fs::read_to_string(folder.join(".child")).ok()?.trim().parse::<u32>().ok()
    });
    for (name, _, _, wanted) in failing {
        let problem = || observer.source(&format!("plugin:{name}"))["problem"].as_str().map(str::to_owned);
        wait(wanted, || problem().filter(|problem| problem.ends_with(wanted)));
    }
    wait("the plugin's child process to be killed", || {
        fs::read(format!("/proc/{hanging}/cmdline")).unwrap_or_default().is_empty().then_some(())
    });

    let series = |name| {
        format!("coordinatool_storage_state{{source=\"plugin:{name}\",kind=\"disk\",id=\"d\\\"1\"}} 2\n")
    };
    let metrics = wait("the metrics of the working plugins", || {
        let wanted = [series("one"), series("two"), "lustre_health_healthy 1\n".to_owned()];
        Some(observer.get("/metrics")).filter(|text| wanted.iter().all(|line| text.contains(line)))
    });
    assert_eq!(metrics.matches("# TYPE coordinatool_storage_state").count(), 1, "{metrics}");
    assert!(!metrics.contains("rpmsave") && !metrics.contains("two~"), "{metrics}");

    fs::remove_dir_all(folder).unwrap();
    wait("the removed plugins to disappear", || {
        (!observer.get("/api/v1/observer").contains("plugin:")).then_some(())
    });
}

#[test]
fn a_failing_source_sets_a_metric_and_is_logged_once_without_colors() {
    let observer = Observer::start(&["--period", "1"]);
    let root = observer.root.path();
    let wait_failing = |value: u8| {
        let series = format!("coordinatool_observer_failing{{source=\"network\"}} {value}\n");
        wait(&series, || observer.get("/metrics").contains(&series).then_some(()));
    };
    mock(root, "lnetctl", "printf 'show:\\n  descr: Operation not permitted\\n'; exit 1");
    wait_failing(1);
    let first_reading = observer.source("network")["uptime_ms"].clone();
    wait("another reading", || (observer.source("network")["uptime_ms"] != first_reading).then_some(()));
    mock(root, "lnetctl", "echo '- nid: 0@lo'");
    wait_failing(0);
    let log = fs::read_to_string(root.join("log")).unwrap();
    let reported = "lnetctl net show -v 4: exit status: 1: show: descr: Operation not permitted";
    assert_eq!(log.matches(reported).count(), 1, "{log}");
    assert!(!log.contains('\x1b'), "{log:?}");
}

#[test]
fn the_unit_grants_the_capability_that_lnetctl_needs() {
    let unit = include_str!("../../../../systemd/coordinatool-observer.service");
    let granted = unit.lines().find_map(|line| line.strip_prefix("CapabilityBoundingSet=")).unwrap();
    assert!(granted.split(' ').any(|capability| capability == "CAP_NET_ADMIN"), "{granted}");
}

#[test]
fn old_or_stopped_pacemaker_and_unused_zfs_are_not_errors() {
    let root = tempfile::tempdir().unwrap();
    let xml = r#"echo '<crm_mon version="2.0.2"><nodes><node name="oss1" online="true"/></nodes></crm_mon>'"#;
    for (script, host, problem) in [
        (format!("[ $1 = --as-xml ] || exit 64; {xml}"), Some("oss1"), None),
        ("exit 102".to_owned(), None, None),
        ("[ $1 = --as-xml ] && exit 107; exit 1".to_owned(), None, None),
        (
            "echo denied >&2; exit 4".to_owned(),
            None,
            Some("crm_mon -1 --output-as=xml: exit status: 4: denied"),
        ),
    ] {
        mock(root.path(), "crm_mon", &script);
        let (facts, _) = read(root.path(), "cluster");
        assert_eq!((facts["hosts"][0]["name"].as_str(), facts["problems"][0].as_str()), (host, problem));
    }
    mock(root.path(), "zpool", "echo 'The ZFS modules are not loaded.' >&2; exit 1");
    assert_eq!(read(root.path(), "storage").0["problems"], Value::Null);
}

#[test]
fn targets_of_lustre_2_12_are_read() {
    let root = tempfile::tempdir().unwrap();
    for (path, text) in [
        ("osd-ldiskfs/fs-MDT0000/kbytesfree", "990\n"),
        ("mdd/fs-MDT0000/changelog_users", "current index: 12\nID    index (idle seconds)\ncl1   10 (327)\n"),
        ("mgs/MGS/live/fs", ""),
        ("mgs/MGS/live/nodemap", ""),
        ("mgs/MGS/live/params", ""),
    ] {
        let path = root.path().join("proc/fs/lustre").join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    let (facts, metrics) = read(root.path(), "targets");
    assert_eq!(facts["mgs_of"], serde_json::json!(["fs"]));
    assert_eq!(facts["targets"][0]["free_kilobytes"], 990);
    assert!(metrics.contains("lustre_changelog_current_index{target=\"fs-MDT0000\"} 12\n"), "{metrics}");
    assert_eq!(metrics.matches("lustre_changelog_user_index{").count(), 1, "{metrics}");
}

#[test]
fn the_manual_has_all_options() {
    let manual =
        fs::read_to_string("../../docs/reference/man/coordinatool-observer.8").unwrap().replace("\\-", "-");
    let help = Command::new(env!("CARGO_BIN_EXE_coordinatool-observer")).arg("--help").output().unwrap();
    let help = String::from_utf8(help.stdout).unwrap();
    let words = help.split(|c: char| c != '-' && !c.is_ascii_alphanumeric());
    let options: Vec<&str> = words.filter(|word| word.starts_with("--")).collect();
    assert!(options.len() > 4, "{help}");
    for option in options.iter().filter(|option| !["--help", "--version"].contains(option)) {
        assert!(manual.contains(option), "{option}");
    }
}

#[test]
fn hsm_lists_are_not_served_without_a_certificate() {
    let response = Observer::start(&[]).get("/api/v1/hsm/testfs0/actions");
    assert!(response.starts_with("Forbidden.") && response.contains("--certificate"), "{response}");
}
