//! Tests the agent's queries and changes on a mock server whose programs are scripted.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use coordinatool_ha_api::file_system::device::Survey;
use coordinatool_ha_api::ids::OperationId;
use coordinatool_ha_api::ocf::Outcome;
use coordinatool_ha_model::file_system::device::DeviceName;
use coordinatool_ha_model::file_system::format::{Condition, Format};
use coordinatool_ha_model::jobs::task::{Change, OfflineWork, Printed, Query, Secrets};
use coordinatool_ha_model::protocol::{Action, Finished, Operation};
use harness::{TestDirectory, poll, wait_limit, write_program};
use serde::de::DeserializeOwned;

use super::support::{Agent, DONE, Manager};

/// The mock for every program. Each call first removes and runs the first line of `NAME.does`. The file
/// `dev/sdb` holds the output of `blkid`.
const PROGRAM: &str = r#"#!/bin/sh
cd "${0%/bin/*}"; name=${0##*/}
case "$name $1" in blkid*|*--dryrun) ;; *) echo "$name $*" >> calls;; esac
if [ -s $name.does ]; then does=$(head -n 1 $name.does); sed -i 1d $name.does; eval "$does"; fi
for last; do :; done
case "$name $1" in
blkid*) grep = dev/sdb || exit 2;;
mkfs*) printf 'TYPE=ext4\nLABEL=fs:OST0001\n' > dev/sdb;;
mount*) echo "40 28 0:61 / $last ro - lustre /dev/sdb ro,svname=fs-OST0001" > proc/self/mountinfo;;
umount*) : > proc/self/mountinfo;;
esac
"#;
const PROGRAMS: &str = "blkid mkfs.lustre tunefs.lustre mount.lustre mount umount lctl e2fsck systemctl";

struct Server {
    agent: Agent,
    manager: Manager,
    root: TestDirectory,
}

impl Server {
    fn start(name: &str) -> Self {
        let root = TestDirectory::new(&format!("{name}-root"));
        let agent = Agent::with(name, &["--root", root.path().to_str().unwrap()]);
        let server = Self { manager: agent.manager(1), agent, root };
        for (file, text) in [("dev", "8:16"), ("size", "2048"), ("device/wwid", "naa.5000c500a1b2c3d1")] {
            server.write(&format!("sys/block/sdb/{file}"), text);
        }
        ["dev/sdb", "proc/self/mountinfo"].iter().for_each(|file| server.write(file, ""));
        let bin = server.root.subdirectory("bin");
        PROGRAMS.split(' ').for_each(|name| write_program(&bin.join(name), PROGRAM));
        server
    }

    fn write(&self, file: &str, text: &str) {
        let path = self.root.join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// Returns the calls logged since the last use of this function. `blkid` and `--dryrun` calls are not
    /// logged.
    fn calls(&self) -> Vec<String> {
        let calls = fs::read_to_string(self.root.join("calls")).unwrap_or_default();
        self.write("calls", "");
        calls.lines().map(str::to_owned).collect()
    }

    fn order(&mut self, Operation { resource, action, timeout_ms }: Operation) -> OperationId {
        self.manager.order_of(&resource.kind, resource.id.as_str(), action, resource.parameters, timeout_ms)
    }

    fn query<T: DeserializeOwned>(&mut self, query: Query) -> Result<T, String> {
        let order = self.order(query.operation("query".into()));
        let Finished { outcome, reason, .. } = self.manager.finished(order);
        if outcome == DONE { Ok(serde_json::from_str(&reason).unwrap()) } else { Err(reason) }
    }

    fn examine(&mut self, wanted: &Format) -> String {
        format!("{:?}", self.query::<Condition>(Query::Examine(wanted.clone())).unwrap())
    }

    /// Runs a change and returns its exit code and reason.
    fn change(&mut self, change: Change) -> (i32, String) {
        let order = self.order(change.operation("job", &Secrets::new()));
        match self.manager.finished(order) {
            Finished { outcome: Outcome::Exited(code), reason, .. } => (code, reason),
            other => panic!("{other:?}"),
        }
    }

    fn apply(&mut self, change: Change) {
        assert_eq!(self.change(change), (0, String::new()));
    }
}

fn target(argument: &str) -> Format {
    Format {
        device: DeviceName { serial: "5000c500a1b2c3d1".to_owned(), path: "/dev/sdb".to_owned() },
        label: "fs-OST0001".to_owned(),
        arguments: vec![argument.to_owned()],
        mountpoint: "/mnt/ost1".to_owned(),
        mount_options: Vec::new(),
    }
}

fn offline(work: OfflineWork) -> Change {
    Change::Offline { device: target("").device, label: target("").label, work }
}

#[test]
fn a_format_survives_an_agent_restart_and_runs_once() {
    let mut server = Server::start("format");
    let wanted = target("--ost");
    assert_eq!(server.examine(&wanted), "Blank");
    server.write("mkfs.lustre.does", "echo begun; while [ ! -e go ]; do sleep 0.02; done; echo ended >&2\n");
    let order = server.order(Change::Format(wanted.clone()).operation("job", &Secrets::new()));
    let has_begun = |text: &String| text.ends_with("begun\n");
    assert!(poll(wait_limit(), || server.query(Query::Output(order)).ok().filter(has_begun)).is_some());
    server.agent.restart();
    server.manager = server.agent.manager(2);
    assert_eq!(server.manager.unfinished[0].order, order);
    server.write("go", "");
    assert_eq!(server.manager.finished(order).outcome, Outcome::Lost);
    assert_eq!(
        server.query(Query::Output(order)),
        Ok("$ mkfs.lustre --ost /dev/sdb\nbegun\nended\n".to_owned())
    );
    let file = fs::metadata(server.agent.file(&format!("agent/output/{order}"))).unwrap();
    assert_eq!(file.permissions().mode() & 0o777, 0o600);

    assert_eq!(server.examine(&wanted), "Formatted { tried: false }");
    server.apply(Change::Format(wanted.clone()));
    server.apply(Change::FirstMount(wanted.clone()));
    assert!(server.root.join("mnt/ost1").is_dir());
    server.write("proc/self/mountinfo", "");
    assert_eq!(server.examine(&wanted), "Registered");
    assert_eq!(server.change(Change::Format(target("--other"))).0, 1);
    assert_eq!(server.calls(), ["mkfs.lustre --ost /dev/sdb", "mount -t lustre /dev/sdb /mnt/ost1"]);
    assert!(!server.agent.process.log().contains("Registered"), "query results must not be logged");
}

#[test]
fn an_earlier_format_is_not_mistaken_for_a_failed_one() {
    let mut server = Server::start("reformat");
    server.apply(Change::Format(target("--old")));
    server.write("mkfs.lustre.does", "echo data; printf '\\nFATAL: no\\nexiting\\n' >&2; exit 22\n");
    assert_eq!(server.change(Change::Format(target("--new"))), (22, "FATAL: no | exiting".to_owned()));
    assert_eq!(server.examine(&target("--new")), "Unused");
    server.apply(Change::Format(target("--new")));
    assert_eq!(server.examine(&target("--new")), "Formatted { tried: false }");
    assert_eq!(server.calls()[1..], ["mkfs.lustre --reformat --new /dev/sdb"; 2]);
    server.write("tunefs.lustre.does", "exit 19\n");
    assert_eq!(server.examine(&target("--new")), "Unused");
}

#[test]
fn an_index_is_reused_only_after_our_own_mount_attempt() {
    let mut server = Server::start("index");
    let wanted = target("--ost");
    assert_eq!(server.change(Change::FirstMount(wanted.clone())).1, "/dev/sdb is not formatted yet");
    server.apply(Change::Format(wanted.clone()));
    server.calls();
    // Columns: the behavior of `mount`, the step's exit code, whether it used writeconf, and the target's
    // condition afterwards with the same and with different format arguments.
    for (mounts, code, writeconf, same, other) in [
        ("exit 98\n", 98, false, "tried: false", "Unused"),
        ("exit 98\n", 98, false, "tried: false", "Unused"),
        ("exit 5\n", 5, false, "tried: true", "Unused"),
        ("kill -9 $PPID; exit\n", -9, false, "tried: true", "refusing to reformat"),
        ("exit 98\nexit 5\n", 5, true, "tried: true", "refusing to reformat"),
        ("exit 98\n", 0, true, "Registered", "Registered"),
    ] {
        server.write("mount.does", mounts);
        let order = server.order(Change::FirstMount(wanted.clone()).operation("job", &Secrets::new()));
        let expected = if code < 0 { Outcome::Signaled(-code) } else { Outcome::Exited(code) };
        let finished = server.manager.finished(order);
        assert_eq!(finished.outcome, expected, "{mounts}");
        if finished.unfinished {
            server.manager.emptied(order);
        }
        assert_eq!(server.calls().iter().any(|call| call.contains("-o writeconf")), writeconf, "{mounts}");
        assert!(server.examine(&wanted).contains(same), "{mounts}");
        assert!(server.examine(&target("--other")).contains(other), "{mounts}");
    }
}

#[test]
fn a_device_that_may_hold_data_is_not_formatted() {
    let mut server = Server::start("doubt");
    for (file, text, why) in [
        ("dev/sdb", "PTTYPE=gpt\n", "/dev/sdb contains gpt"),
        ("blkid.does", "exit 8\n", "/dev/sdb contains several signatures"),
        ("blkid.does", "echo Input/output error >&2; exit 2\n", "cannot read /dev/sdb"),
        ("blkid.does", "rm dev/sdb; exit 2\n", "cannot read /dev/sdb"),
        ("sys/block/sdb/ro", "1", "/dev/sdb is read-only"),
        ("proc/self/mountinfo", "1 1 8:16 / /data rw - xfs /dev/x rw", "in use: mounted on /data"),
        ("sys/block/sdb/device/wwid", "naa.5000c500a1b2c3d2", "/dev/sdb has the serial 5000c500a1b2c3d2"),
    ] {
        server.write(file, text);
        let (code, reason) = server.change(Change::Format(target("--ost")));
        assert!(code == 1 && reason.contains(why), "{why}: {reason}");
        [file, "dev/sdb"].iter().for_each(|file| server.write(file, ""));
    }
    server.write("sys/block/sdb/device/wwid", "naa.5000c500a1b2c3d1");
    let inode = fs::metadata(server.root.join("dev/sdb")).unwrap().ino();
    server.write(&format!("sys/dev/block/inode {inode}/partition"), "1");
    assert!(server.examine(&target("--ost")).contains("a stale partition"));
    server.write("dev/sdb", "PART_ENTRY_NUMBER=1\n");
    assert_eq!(server.examine(&target("--ost")), "Blank");
    fs::remove_file(server.root.join("bin/mkfs.lustre")).unwrap();
    assert_eq!(server.examine(&target("--ost")), r#"Refused("mkfs.lustre is not installed")"#);
    assert_eq!(server.calls(), [""; 0]);
}

#[test]
fn offline_work_needs_the_right_target_and_leaves_it_unmounted() {
    let mut server = Server::start("offline");
    let tunefs = || offline(OfflineWork::Tunefs(vec!["--writeconf".to_owned()]));
    server.write("dev/sdb", "TYPE=ext4\nLABEL=fs-OST0002\n");
    assert_eq!(server.change(tunefs()).1, "/dev/sdb contains fs-OST0002 (ext4), not the target fs-OST0001");
    assert_eq!(server.change(offline(OfflineWork::Check { repair: true })).0, 1);
    server.write("dev/sdb", "TYPE=ext4\nLABEL=fs=OST0001\n");
    server.write("proc/self/mountinfo", "1 1 0:61 / /mnt/a rw - lustre /dev/sdb rw");
    assert_eq!(server.change(tunefs()).1, "/dev/sdb is in use: mounted on /mnt/a");
    server.write("proc/self/mountinfo", "");
    server.apply(tunefs());
    server.write("e2fsck.does", "exit 1\nexit 4\necho unsupported feature >&2; exit 12\n");
    let checks = [true, false, false].map(|repair| server.change(offline(OfflineWork::Check { repair })));
    assert_eq!(
        checks.map(|(code, reason)| format!("{code} {reason}")),
        ["0 ", "4 e2fsck found errors on /dev/sdb", "12 unsupported feature"]
    );
    assert_eq!(
        server.calls()[..3],
        ["tunefs.lustre --writeconf /dev/sdb", "e2fsck -f -p /dev/sdb", "e2fsck -f -n /dev/sdb"]
    );

    let replace = || offline(OfflineWork::ReplaceNids(vec![("fs-OST0001".to_owned(), "1@tcp".to_owned())]));
    server.write("lctl.does", "exit 3\nexit 115\n");
    assert_eq!(server.change(replace()).0, 3);
    server.calls();
    server.write("mount.does", "exit 22\n");
    assert_eq!(server.change(replace()).0, 115);
    let calls: Vec<_> =
        server.calls().iter().map(|call| call.split(" /").next().unwrap().to_owned()).collect();
    assert_eq!(
        calls,
        [
            "mount -t lustre -o nosvc,noclient",
            "mount -t lustre -o nosvc",
            "lctl replace_nids fs-OST0001 1@tcp",
            "umount"
        ]
    );
}

#[test]
fn a_failed_assignment_is_not_hidden_by_a_later_one() {
    let mut server = Server::start("assignments");
    server.write("lctl.does", "echo 'a: Invalid argument' >&2; exit 22\n");
    let change = Change::Lctl(["set_param", "a=1", "b=2"].map(str::to_owned).into());
    assert_eq!(server.change(change), (22, "a: Invalid argument".to_owned()));
    assert_eq!(server.calls(), ["lctl set_param a=1", "lctl set_param b=2"]);
}

#[test]
fn a_raw_log_that_overflows_the_buffer_of_lctl_is_read_in_ranges() {
    let mut server = Server::start("raw-log");
    server.write("sys/fs/lustre/version", "2.15.2_ddn1\n");
    let marker = |index, flags| {
        format!("echo '- {{ index: {index}, event: marker, flags: {flags}, version: 2.15.2.0 }}'")
    };
    let record = |index| format!("echo '- {{ index: {index}, event: set_param }}'");
    let overflow =
        "echo 'params: OBD_IOC_LLOG_PRINT failed: Value too large for defined data type' >&2; exit 75";
    let replies = [
        format!("{}; {overflow}", marker(1, "0x05")),
        [record(2), marker(3, "0x06"), marker(4, "0x01")].join("; "),
        [record(5), marker(6, "0x02")].join("; "),
    ];
    server.write("lctl.does", &(replies.join("\n") + "\n"));
    let printed: Printed =
        server.query(Query::Lctl(coordinatool_ha_model::file_system::llog::print("params"))).unwrap();
    assert_eq!((printed.code, printed.output.as_str()), (0, "- { index: 5, event: set_param }\n"));
    let ranges: Vec<_> =
        server.calls().iter().map(|call| call.split_once("--raw ").unwrap().1.to_owned()).collect();
    assert_eq!(ranges, ["--start=1", "--start=2 --end=13", "--start=5"]);
}

#[test]
fn a_query_only_reads_and_its_answer_is_bounded() {
    let mut server = Server::start("query");
    let words = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
    server.write("lctl.does", "echo a; echo b >&2; exit 2\nseq 70000\n");
    let printed = server.query(Query::Lctl(words("--device MGS llog_print params")));
    assert_eq!(printed, Ok(Printed { code: 2, output: "a\n".to_owned(), errors: "b\n".to_owned() }));
    for (line, why) in [
        ("dl", "the limit is 409600"),
        ("set_param a=1", "is not allowed in a query"),
        ("--device dl cleanup", "is not allowed in a query"),
    ] {
        let refused = server.query::<Printed>(Query::Lctl(words(line))).unwrap_err();
        assert!(refused.contains(why), "{line}: {refused}");
    }
    server.apply(Change::Lctl(words("set_param a=1")));
    server.apply(Change::PowerOff);
    assert_eq!(server.calls()[2..], ["lctl set_param a=1", "systemctl poweroff --no-block"]);

    write_program(
        &server.root.join("bin/lctl"),
        "#!/bin/sh\n[ $1 = list_nids ] && echo 1@tcp || echo 2.17.0\n",
    );
    server.write("blkid.does", "exit 4\n");
    let [plain, read] =
        [false, true].map(|signatures| server.query::<Survey>(Query::Survey { signatures }).unwrap());
    assert_eq!((plain.nids, plain.version), (words("1@tcp"), Some("2.17.0".to_owned())));
    assert_eq!(plain.devices[0].signature, None);
    assert_eq!(read.devices[0].signature.as_ref().unwrap().kind, "unreadable");
    for (content, kind) in [("\0\0\0", None), ("\0a\0", Some("unknown data"))] {
        server.write("dev/sdb", content);
        let read: Survey = server.query(Query::Survey { signatures: true }).unwrap();
        assert_eq!(read.devices[0].signature.as_ref().map(|found| found.kind.as_str()), kind);
    }
}

#[test]
fn a_mount_point_is_made_for_a_start_that_asks_for_it() {
    let mut server = Server::start("mountpoint");
    for (action, make, is_made) in
        [(Action::Probe, "true", false), (Action::Start, "no", false), (Action::Start, "true", true)]
    {
        let parameters = [("mountpoint", "/mnt/a/b"), ("make_mountpoint", make), ("say", "lctl")];
        let parameters = parameters.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let order = server.manager.order_of("test/Script", "a", action, parameters, None);
        assert_eq!(server.manager.finished(order).outcome, DONE);
        assert_eq!(server.root.join("mnt/a/b").exists(), is_made);
    }
}

#[test]
fn a_target_is_not_mounted_over_another_one() {
    let mut server = Server::start("occupied");
    server.write("dev/sdc", "");
    server.write("proc/self/mountinfo", "40 28 0:61 / /mnt/ost1 ro - lustre /dev/sdc ro,svname=fs-OST0000\n");
    let refusal = "the target on /dev/sdc is mounted on /mnt/ost1; stop it, or choose another mount point";

    server.apply(Change::Format(target("--ost")));
    assert_eq!(server.change(Change::FirstMount(target("--ost"))), (1, refusal.to_owned()));
    assert_eq!(server.examine(&target("--ost")), "Formatted { tried: false }");

    for (device, point, expected) in [
        ("/dev/sdb", "/mnt/ost1/", Outcome::NotRun(refusal.to_owned())),
        ("tank/ost1", "/mnt/ost1", Outcome::NotRun(refusal.to_owned())),
        ("/dev/sdb", "/mnt/ost2", DONE),
        ("/dev/sdc", "/mnt/ost1", DONE),
    ] {
        let parameters = [("device", device), ("directory", point), ("fstype", "lustre"), ("say", "lctl")];
        let parameters = parameters.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let order = server.manager.order_of("test/Script", "a", Action::Start, parameters, None);
        assert_eq!(server.manager.finished(order).outcome, expected, "{device} on {point}");
    }
}

#[test]
fn the_disk_of_another_target_is_not_mounted() {
    let mut server = Server::start("wrong-disk");
    let image = server.root.join("dev/sdb");
    write_program(
        &server.root.join("bin/dumpe2fs"),
        &format!("#!/bin/sh\nexec /sbin/dumpe2fs -h {image:?}\n"),
    );

    for (name, label, is_started) in [
        ("fs-OST0001", "fs-OST0001", true),
        ("fs-OST0001", "fs=OST0001", true),
        ("fs-OST0001", "fs-OST0002", false),
        ("fs-OST0001", "other:OST0001", false),
        ("fs-OST0001", "MGS", false),
        ("fs-MGT", "MGS", true),
        ("ost", "fs-OST0002", true),
    ] {
        let mut mkfs = Command::new("/sbin/mkfs.ext4");
        assert!(mkfs.args(["-qF", "-L", label]).arg(&image).arg("4M").status().unwrap().success());

        let parameters =
            [("device", "/dev/sdb"), ("fstype", "lustre"), ("make_mountpoint", "true"), ("say", "lctl")];
        let parameters = parameters.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let order = server.manager.order_of("test/Script", name, Action::Start, parameters, None);
        let outcome = server.manager.finished(order).outcome;
        assert_eq!(outcome == DONE, is_started, "{name} on {label}: {outcome}");
    }
}

fn make_ext4(image: &Path, label: &str) {
    let mut mkfs = Command::new("/sbin/mkfs.ext4");
    assert!(mkfs.args(["-qF", "-L", label]).arg(image).arg("4M").status().unwrap().success());
}

/// Probes the target on /dev/sdb, whose resource agent reports it as stopped.
fn probe_unmounted(server: &mut Server, name: &str) -> Outcome {
    let directory = format!("/mnt/{name}");
    let parameters =
        [("device", "/dev/sdb"), ("directory", &directory), ("fstype", "lustre"), ("say", "exit 7")];
    let parameters = parameters.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let order = server.manager.order_of("test/Script", name, Action::Probe, parameters, None);
    server.manager.finished(order).outcome
}

#[test]
fn a_target_is_not_stopped_while_a_copy_of_its_disk_is_mounted() {
    let mut server = Server::start("copied-disk");
    let root = server.root.path().to_owned();
    write_program(&root.join("bin/dumpe2fs"), &format!("#!/bin/sh\nexec /sbin/dumpe2fs -h {root:?}$2\n"));
    for disk in ["dev/sdb", "dev/other"] {
        make_ext4(&root.join(disk), "MGS");
    }
    fs::copy(root.join("dev/sdb"), root.join("dev/copy")).unwrap();

    for (mounted, expected) in [("/dev/other", 7), ("/dev/copy", 1)] {
        server.write(
            "proc/self/mountinfo",
            &format!("40 28 0:61 / /mnt/mgt ro - lustre {mounted} ro,svname=MGS\n"),
        );
        assert_eq!(probe_unmounted(&mut server, "mgt"), Outcome::Exited(expected), "{mounted}");
    }
}

#[test]
fn a_copy_is_found_on_any_mount_point_without_reading_the_disk_in_each_probe() {
    let mut server = Server::start("copy-elsewhere");
    let root = server.root.path().to_owned();
    let script = format!("#!/bin/sh\necho >> {root:?}/reads\nexec /sbin/dumpe2fs -h {root:?}$2\n");
    write_program(&root.join("bin/dumpe2fs"), &script);
    make_ext4(&root.join("dev/sdb"), "fs-OST0000");

    for (label, expected, reads) in
        [("fs-OST0001", 7, 1), ("fs-OST0001", 7, 1), ("fs-OST0000", 1, 2), ("fs-OST0000", 1, 3)]
    {
        server.write(
            "proc/self/mountinfo",
            &format!("40 28 0:61 / /mnt/tmp ro - lustre /dev/sdc ro,svname={label}\n"),
        );
        assert_eq!(probe_unmounted(&mut server, "ost"), Outcome::Exited(expected), "{label}");
        assert_eq!(fs::read(root.join("reads")).unwrap().len(), reads, "{label}");
    }
}

#[test]
fn a_later_probe_continues_the_read_of_a_hung_disk() {
    let mut server = Server::start("copy-of-hung-disk");
    let root = server.root.path().to_owned();
    let script = format!(
        "#!/bin/sh\necho >> {root:?}/reads\nwhile [ -e {root:?}/hung ]; do sleep 0.1; done\n\
         exec /sbin/dumpe2fs -h {root:?}$2\n"
    );
    write_program(&root.join("bin/dumpe2fs"), &script);
    make_ext4(&root.join("dev/sdb"), "fs-OST0000");
    server.write("proc/self/mountinfo", "40 28 0:61 / /mnt/tmp ro - lustre /dev/sdc ro,svname=fs-OST0000\n");

    server.write("hung", "");
    assert_eq!(probe_unmounted(&mut server, "ost"), Outcome::Exited(7));

    fs::remove_file(root.join("hung")).unwrap();
    assert_eq!(probe_unmounted(&mut server, "ost"), Outcome::Exited(1));
    assert_eq!(fs::read(root.join("reads")).unwrap().len(), 1);
}

/// A loop device, detached on drop.
struct Loop(PathBuf);

impl Loop {
    fn on(file: &Path) -> Option<Self> {
        let made = Command::new("losetup").args(["--find", "--show"]).arg(file).output().ok()?;
        made.status.success().then(|| Self(String::from_utf8_lossy(&made.stdout).trim().into()))
    }
}

impl Drop for Loop {
    fn drop(&mut self) {
        let _ = Command::new("losetup").arg("--detach").arg(&self.0).status();
    }
}

#[test]
fn a_real_device_is_known_under_another_name() {
    let mut server = Server::start("loop");
    let image = server.root.join("image");
    fs::File::create(&image).unwrap().set_len(8 << 20).unwrap();
    let (Some(first), Some(second)) = (Loop::on(&image), Loop::on(&image)) else {
        return harness::skip("needs loop devices");
    };
    fs::remove_dir_all(server.root.join("sys/block/sdb")).unwrap();
    for Loop(device) in [&first, &second] {
        let name = device.file_name().unwrap();
        symlink(Path::new("/sys/block").join(name), server.root.join("sys/block").join(name)).unwrap();
        symlink(device, server.root.join("dev").join(name)).unwrap();
    }
    let real = [("blkid", "blkid"), ("e2fsck", "e2fsck"), ("mkfs.lustre", "mke2fs -q -t ext4")];
    for (name, line) in real {
        write_program(&server.root.join("bin").join(name), &format!("#!/bin/sh\nexec /sbin/{line} \"$@\"\n"));
    }
    let serial = format!("loop:{}", image.canonicalize().unwrap().display());
    let on = |Loop(path): &Loop| DeviceName { serial: serial.clone(), path: path.display().to_string() };
    let wanted = Format { device: on(&first), ..target("-Lfs:OST0001") };
    assert_eq!(server.examine(&wanted), "Blank");
    // Simulate another server on which a process keeps the blank device in the page cache.
    let mut open = fs::File::open(&second.0).unwrap();
    std::io::copy(&mut open, &mut std::io::sink()).unwrap();
    // A page that is in use, here by a pipe, survives the usual ways to drop a cache.
    let (_reader, writer) = std::io::pipe().unwrap();
    rustix::pipe::splice(&open, Some(&mut 0), &writer, None, 32 << 10, rustix::pipe::SpliceFlags::empty())
        .unwrap();
    server.apply(Change::Format(wanted.clone()));
    assert_eq!(
        server.examine(&Format { device: on(&second), ..wanted.clone() }),
        "Formatted { tried: false }"
    );
    server.apply(Change::Offline {
        device: on(&second),
        label: wanted.label.clone(),
        work: OfflineWork::Check { repair: true },
    });

    server
        .write("proc/self/mountinfo", &format!("40 28 0:61 / /mnt/a ro - lustre {} ro", second.0.display()));
    assert!(server.examine(&wanted).contains("is in use: mounted on /mnt/a"));
    let survey: Survey = server.query(Query::Survey { signatures: true }).unwrap();
    let devices = survey
        .devices
        .into_iter()
        .map(|one| (one.serial.unwrap(), one.size, one.signature.unwrap().to_string()));
    assert_eq!(
        devices.collect::<Vec<_>>(),
        vec![(serial.clone(), 8 << 20, "fs:OST0001 (ext4)".to_owned()); 2]
    );
}
