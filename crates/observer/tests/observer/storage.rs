//! Tests the storage inventory with output captured from a real kernel and a real smartctl.

use std::fs;
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::Path;
use std::process::Command;

use coordinatool_observer_api::storage::Component;
use harness::write_program;

/// The root directory of a mock server. Its `bin` directory comes first in `PATH`.
struct Server(tempfile::TempDir);

impl Server {
    fn new() -> Self {
        let server = Self(tempfile::tempdir().unwrap());
        fs::DirBuilder::new().mode(0o755).create(server.0.path().join("bin")).unwrap();
        server
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.0.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, format!("{text}\n")).unwrap();
    }

    fn program(&self, name: &str, text: &str) {
        write_program(&self.0.path().join("bin").join(name), text);
    }

    /// Writes the files listed in one section of `data/storage.txt`.
    fn load_section(&self, section: &str) {
        let lines =
            include_str!("../data/storage.txt").lines().skip_while(|line| *line != format!("[{section}]"));
        for line in lines.skip(1).take_while(|line| !line.starts_with('[')) {
            match line.split_once('=') {
                Some(("dmsetup", text)) => self.program("dmsetup", &format!("#!/bin/sh\necho '{text}'\n")),
                Some((path, text)) => self.write(&format!("sys/block/{path}"), text),
                None => {}
            }
        }
    }

    /// Runs the observer once and returns the components and metrics that it prints.
    fn query(&self, arguments: &[&str]) -> (Vec<Component>, String) {
        let bin = self.0.path().join("bin");
        let mut command = Command::new(env!("CARGO_BIN_EXE_coordinatool-observer"));
        command.arg("--root").arg(self.0.path()).arg("--plugins").arg(&bin).args(arguments);
        let output = command.env("PATH", format!("{}:/usr/bin:/bin", bin.display())).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        let (facts, metrics) = text.split_once('\n').unwrap();
        let facts: serde_json::Value = serde_json::from_str(facts).unwrap();
        (serde_json::from_value(facts["components"].clone()).unwrap(), metrics.to_owned())
    }

    fn lines(&self, line: impl Fn(&Component) -> Option<String>) -> Vec<String> {
        self.query(&["read", "storage"]).0.iter().filter_map(line).collect()
    }

    fn problems(&self) -> Vec<String> {
        self.lines(|one| Some(format!("{} {:?}: {}", one.id, one.state?, one.problem.as_ref()?)))
    }
}

fn relation(one: &Component) -> Option<String> {
    let name = one.name.as_ref().unwrap();
    (!one.depends_on.is_empty()).then(|| format!("{} {name}: {}", one.kind, one.depends_on.join(" ")))
}

#[test]
fn paths_and_disks_fail_one_after_the_other() {
    let server = Server::new();
    server.load_section("healthy");
    assert_eq!(
        server.lines(relation),
        [
            "multipath /dev/mapper/mpatha: sdd sde",
            "logical volume /dev/mapper/vg-mdt0: md0",
            "raid /dev/md0: sda1 sdb sdc",
            "multipath /dev/nvme1n1: nvme1c0n1 nvme1c1n1",
            "partition /dev/sda1: sda",
        ]
    );
    let same = |one: &Component| (one.wwid.as_deref() == Some("33333330000007d0")).then(|| one.id.clone());
    assert_eq!(server.lines(same), ["dm-0", "sdd", "sde"]);
    assert_eq!(server.problems(), [""; 0]);

    server.load_section("degraded");
    assert_eq!(
        server.problems(),
        [
            "dm-0 Degraded: 1 of 2 paths have failed",
            "md0 Degraded: 1 of 3 disks missing",
            "sda1 Failed: marked faulty in md0",
            "sdd Failed: multipath marked this path as failed",
        ]
    );

    server.load_section("failed");
    assert_eq!(
        server.problems(),
        [
            "dm-0 Failed: 2 of 2 paths have failed",
            "md0 Failed: 2 of 3 disks missing",
            "sda1 Failed: marked faulty in md0",
            "sdb Failed: offline",
            "sdd Failed: multipath marked this path as failed",
            "sde Failed: offline",
        ]
    );
    let metrics = server.query(&["read", "storage"]).1;
    assert!(
        metrics.contains("coordinatool_storage_state{source=\"storage\",kind=\"raid\",id=\"md0\"} 2\n"),
        "{metrics}"
    );
    assert!(metrics.contains("id=\"sdd\",name=\"io_errors\"} 3\n"), "{metrics}");
    // This disk works. Its count includes the commands that it rejected when it was probed.
    assert!(metrics.contains("id=\"sdc\",name=\"rejected_commands\"} 2\n"), "{metrics}");
    assert!(!metrics.contains("id=\"sdc\",name=\"io_errors\""), "{metrics}");
}

#[test]
fn a_pool_is_linked_to_its_enclosure_through_device_aliases() {
    let server = Server::new();
    server.load_section("healthy");
    let root = server.0.path();
    server.write("sys/class/enclosure/0:0:9:0/id", "0x500304801f2a00ff");
    server.write("sys/class/enclosure/0:0:9:0/Slot 07/slot", "7");
    let link = |from: &str, to: &str| symlink(root.join(to), root.join(from)).unwrap();
    link("sys/block/sdb/device/enclosure_device:Slot 07", "sys/class/enclosure/0:0:9:0/Slot 07");
    server.write("dev/sdb", "");
    link("dev/e0s7", "dev/sdb");
    let status = r"  pool: p\n state: ONLINE\nconfig:\n\n\tNAME STATE READ WRITE CKSUM\n\tp ONLINE 0 0 0\n\t  /dev/e0s7 ONLINE 0 0 0\n";
    let list = r"p\t100\t50\tONLINE\n";
    server.program(
        "zpool",
        &format!("#!/bin/sh\nif [ $1 = list ]; then printf '{list}'; else printf '{status}'; fi\n"),
    );
    let relations = server.lines(relation);
    for wanted in ["pool p: zfs:p/dev/e0s7", "vdev e0s7: sdb", "disk /dev/sdb: enclosure:0x500304801f2a00ff"]
    {
        assert!(relations.iter().any(|line| line == wanted), "{wanted}: {relations:?}");
    }
    assert_eq!(server.lines(|one| Some(one.attributes.get("slot")?.to_string())), ["\"Slot 07\""]);
}

#[test]
fn the_example_plugin_reports_the_same_disks_as_linux() {
    let server = Server::new();
    server.load_section("healthy");
    let page = include_str!("../../../../docs/reference/storage-plugins.md");
    server.program("smart", page.split("```python\n").nth(1).unwrap().split("```").next().unwrap());
    // Output captured from smartctl 7.3, one line per invocation with its arguments. The mock changes one
    // disk's health check to failed.
    let printed = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/smartctl.jsonl");
    let smartctl = format!(
        "#!/bin/sh\nfor last; do :; done\ngrep \"argv[^]]*$last\\\"\" {} | sed \
         '/scsi_debug/s/\"passed\":true/\"passed\":false/'\n",
        printed.display()
    );
    server.program("smartctl", &smartctl);
    let (drives, metrics) = server.query(&["plugin", "smart"]);
    let reported: Vec<_> = drives.iter().map(|one| format!("{} {:?}", one.id, one.state)).collect();
    assert_eq!(reported, ["ZA1 None", "2000 Some(Degraded)", "N1 Some(Ok)"]);
    assert_eq!(server.lines(|one| (one.wwid == drives[0].wwid).then(|| one.id.clone())), ["sda"]);
    assert!(
        metrics.contains("{source=\"plugin:smart\",kind=\"drive\",id=\"2000\",name=\"celsius\"} 38\n"),
        "{metrics}"
    );

    assert_eq!(drives[0].actions, ["locate"]);
    server.program("ledctl", "#!/bin/sh\necho ledctl \"$@\"\n");
    let reported = |action: &str, arguments: serde_json::Value| {
        let request = serde_json::json!({"action": action, "change": "locate", "component": "ZA1",
            "arguments": arguments});
        let path = format!("{}:/usr/bin:/bin", server.0.path().join("bin").display());
        let mut shell = Command::new("sh");
        shell.args(["-c", "echo \"$0\" | smart", &request.to_string()]).env("PATH", path);
        String::from_utf8(shell.output().unwrap().stdout).unwrap()
    };
    assert_eq!(
        reported("plan", serde_json::json!({})),
        r#"{"plan": ["The light of /dev/sda is switched on."]}"#
    );
    assert_eq!(reported("apply", serde_json::json!({"light": "off"})), "ledctl locate_off=/dev/sda\n");
}
