//! Tests the distribution's resource agents (package resource-agents) with real HA agents.

use std::fs;
use std::path::Path;
use std::process::Command;

use harness::ha::{Cluster, GroupShape, Shape};
use serde_json::json;

pub const ROOT: &str = "/usr/lib/ocf";

/// Asserts that a `heartbeat` resource agent is installed. `tests/run.sh ha` installs them.
pub fn assert_installed(agent: &str) {
    assert!(Path::new(ROOT).join("resource.d/heartbeat").join(agent).exists(), "install resource-agents");
}

/// Returns a resource name that no other test on this machine uses. These agents keep files in /run, outside
/// the test's directory.
pub fn unique(name: &str) -> String {
    format!("{name}-{}", std::process::id())
}

pub fn group(kind: &str, root: &str, home: &str, failover: &[&str]) -> GroupShape {
    let mut group = GroupShape::new(root, home, failover);
    group.children.clear();
    group.kind = format!("heartbeat/{kind}");
    group
}

/// HALO passes no instance name, so there all `Dummy` resources share one state file.
#[test]
fn two_dummies_do_not_collide() {
    assert_installed("Dummy");
    let one = unique("one");
    let two = unique("two");
    let dummy = |name: &str| {
        let mut dummy = group("Dummy", name, "h0", &[]);
        // The parameter has no effect, but the configuration rejects two resources with identical parameters.
        dummy.parameters.insert("fake".to_owned(), name.to_owned());
        dummy
    };
    let shape = Shape::hosts(1).ocf_root(ROOT).group(dummy(&one)).group(dummy(&two));
    let cluster = Cluster::start(shape);
    cluster.wait_phase(&[&one, &two], "running");
    cluster.command_with("stop", &json!({"target": one})).unwrap();
    cluster.wait_phase(&[&one], "stopped");
    cluster.settle();
    let status = cluster.wait_phase(&[&two], "running");
    assert!(status.resource(&two).failures.is_empty(), "the other resource must keep running");
    cluster.command_with("stop", &json!({"target": two})).unwrap();
    cluster.wait_phase(&[&two], "stopped");
}

/// HALO's NFS example: both hosts mount the same export, and each can take over the other's mount.
#[test]
fn an_export_of_another_machine_is_mounted_on_both_hosts() {
    let mut shape = Shape::pair();
    for group in &mut shape.groups {
        group.children.clear();
        let parameters = [("device", "10.8.0.5:/home"), ("directory", "/export/home"), ("fstype", "nfs")];
        group.parameters.extend(parameters.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
    let mut cluster = Cluster::start(shape);
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    assert!(cluster.is_active("g0", "h0") && cluster.is_active("g1", "h1"));

    // An export needs no proof of inactivity, so h1 may mount it before the harness has cleared the mount on
    // h0.
    cluster.expect_double();
    cluster.power_off("h0");
    cluster.wait_placed(&[("g0", "h1"), ("g1", "h1")]);
    assert_eq!(cluster.count("stop", "g1", "h1"), 0, "the existing mount on h1 must not be stopped");
}

/// A slow start does not delay other resources on the host and does not count as a failure.
#[test]
fn a_slow_start_does_not_delay_other_resources() {
    assert_installed("Delay");
    let slow = unique("slow");
    let quick = unique("quick");
    let mut delayed = group("Delay", &slow, "h0", &[]);
    for (name, value) in [("startdelay", "2"), ("stopdelay", "0"), ("mondelay", "0")] {
        delayed.parameters.insert(name.to_owned(), value.to_owned());
    }
    let shape = Shape::hosts(1).ocf_root(ROOT).group(delayed).group(group("Dummy", &quick, "h0", &[]));
    let cluster = Cluster::start(shape);
    cluster.wait("one resource runs while the other is still starting", |status| {
        status.group(&quick).phase == "running" && status.seen(&slow, "h0") == "starting"
    });
    let status = cluster.wait_phase(&[&slow, &quick], "running");
    assert!(status.resource(&slow).failures.is_empty());
    for name in [&slow, &quick] {
        cluster.command_with("stop", &json!({"target": name})).unwrap();
    }
    cluster.wait_phase(&[&slow, &quick], "stopped");
}

/// Tests the `systemd` resource agent with each `ActiveState` of systemd's D-Bus API.
#[test]
fn systemd_unit_states_map_to_ocf_exit_codes() {
    let directory = tempfile::tempdir().unwrap();
    let systemctl = directory.path().join("systemctl");
    let code = |script: &str| {
        fs::write(&systemctl, format!("#!/bin/sh\n{script}\n")).unwrap();
        Command::new("chmod").arg("+x").arg(&systemctl).status().unwrap();
        let path = format!("{}:{}", directory.path().display(), std::env::var("PATH").unwrap());
        let agent = harness::repository().join("conf/ocf/systemd");
        let mut command = Command::new(agent);
        command.arg("monitor").env("PATH", path).env("OCF_RESKEY_unit", "x");
        command.output().unwrap().status.code()
    };
    let state = |state: &str| code(&format!("echo LoadState=loaded; echo ActiveState={state}"));
    for (name, wanted) in
        [("active", 0), ("reloading", 0), ("inactive", 7), ("failed", 7), ("maintenance", 1), ("", 1)]
    {
        assert_eq!(state(name), Some(wanted), "{name}");
    }
    assert_eq!(code("echo LoadState=not-found; echo ActiveState=inactive"), Some(5));
    // If systemctl fails, the unit may still be running, so the result must not be "not running".
    assert_eq!(code("echo 'Failed to connect to bus' >&2; exit 1"), Some(1));
    let stopping = "[ -e $0.2 ] && state=inactive || state=deactivating; : > $0.2; echo LoadState=loaded; echo ActiveState=$state";
    assert_eq!(code(stopping), Some(7), "monitor must wait until the unit has stopped");
}

pub fn run(program: &str, arguments: &[&str]) -> Result<String, String> {
    let output =
        Command::new(program).args(arguments).output().map_err(|error| format!("{program}: {error}"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// A loop device with an ext4 file system, detached on drop.
pub struct Disk(pub String);

impl Disk {
    pub fn make(image: &Path) -> Result<Self, String> {
        fs::File::create(image).and_then(|file| file.set_len(16 << 20)).map_err(|error| error.to_string())?;
        let image = image.to_str().ok_or("the path is not UTF-8")?;
        run("mkfs.ext4", &["-q", image])?;
        Self::attach(image)
    }

    pub fn attach(image: &str) -> Result<Self, String> {
        Ok(Self(run("losetup", &["--find", "--show", image])?))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = run("losetup", &["--detach", &self.0]);
    }
}

/// Each host has its own mount namespace. The file system moves with its data, and the mount of a dead host
/// disappears.
#[test]
fn a_file_system_fails_over() {
    assert_installed("Filesystem");
    if !rustix::process::geteuid().is_root() {
        return harness::skip("needs root, to mount");
    }
    let scratch = harness::TestDirectory::new("disk");
    let disk = match Disk::make(&scratch.join("image")) {
        Ok(disk) => disk,
        Err(why) => return harness::skip(&format!("no loop device: {why}")),
    };
    let point = scratch.subdirectory("mounted");
    let name = unique("disk");
    let mut filesystem = group("Filesystem", &name, "h0", &["h1"]);
    for (key, value) in
        [("device", disk.0.as_str()), ("directory", point.to_str().unwrap()), ("fstype", "ext4")]
    {
        filesystem.parameters.insert(key.to_owned(), value.to_owned());
    }
    let mut shape = Shape::hosts(2).ocf_root(ROOT).group(filesystem);
    shape.agent_prefix = ["unshare", "--mount", "--propagation", "private"].map(str::to_owned).to_vec();
    let mut cluster = Cluster::start(shape);
    let on = |cluster: &Cluster, host: &str| {
        cluster.wait("the file system is mounted", |status| status.runs_on(&name, host));
        fs::read_to_string(cluster.inside(host, &point).join("who")).unwrap_or_default()
    };
    assert_eq!(on(&cluster, "h0"), "");
    fs::write(cluster.inside("h0", &point).join("who"), "h0").unwrap();
    cluster.command_with(&format!("groups/{name}/move"), &json!({"to": "h1"})).unwrap();
    assert_eq!(on(&cluster, "h1"), "h0", "data written on h0 must be readable on h1");
    assert!(
        fs::read_dir(cluster.inside("h0", &point)).unwrap().next().is_none(),
        "the file system must be unmounted on h0"
    );
    cluster.kill_agent("h1");
    assert_eq!(on(&cluster, "h0"), "h0");
    assert_eq!(cluster.fenced(), ["h1 off"]);
    cluster.command_with("stop", &json!({"target": name})).unwrap();
    cluster.wait_phase(&[&name], "stopped");
    drop(cluster);
}

/// A device that is mounted on a host counts as in use there, even if its resource agent reports "not
/// running" and a successful stop.
#[test]
fn a_mounted_device_is_not_stopped() {
    if !rustix::process::geteuid().is_root() {
        return harness::skip("needs root, to mount");
    }
    let scratch = harness::TestDirectory::new("in-use");
    let disk = match Disk::make(&scratch.join("image")) {
        Ok(disk) => disk,
        Err(why) => {
            return harness::skip(&format!("no loop device: {why}"));
        }
    };
    let point = scratch.subdirectory("mounted");
    run("mount", &[&disk.0, point.to_str().unwrap()]).unwrap();
    let mut group = GroupShape::new("g0", "h0", &[]);
    group.children.clear();
    group.parameters.insert("device".to_owned(), disk.0.clone());
    let cluster = Cluster::start(Shape::hosts(1).group(group));
    let status =
        cluster.wait("the resource is in the error state", |status| status.seen("g0", "h0") == "error");
    let comment = status.resource("g0").on["h0"].comment.clone().unwrap_or_default();
    assert!(comment.contains("not running (7), but") && comment.contains(" is mounted on "), "{comment}");

    // The manager tries one stop. A start would follow the next probe.
    cluster.wait_until("the stop has begun", |cluster| cluster.count("stop", "g0", "h0") > 0);
    let probes = cluster.count("probe", "g0", "h0");
    cluster.wait_until("more probes have run", |cluster| {
        cluster.count("probe", "g0", "h0") > probes + 2 || cluster.is_active("g0", "h0")
    });
    assert_eq!(cluster.count("start", "g0", "h0"), 0);

    run("umount", &[point.to_str().unwrap()]).unwrap();
    cluster.wait_phase(&["g0"], "running");
}

/// After `umount -l`, the kernel keeps a target mounted for as long as a file on it is open.
#[test]
fn a_lazily_unmounted_target_is_not_stopped() {
    if !rustix::process::geteuid().is_root() {
        return harness::skip("needs root, to mount");
    }
    let scratch = harness::TestDirectory::new("lazy");
    let disk = match Disk::make(&scratch.join("image")) {
        Ok(disk) => disk,
        Err(why) => return harness::skip(&format!("no loop device: {why}")),
    };
    let point = scratch.subdirectory("mounted");
    let point_name = point.to_str().unwrap();
    run("mount", &[&disk.0, point_name]).unwrap();
    let _open_file = fs::File::create(point.join("open")).unwrap();
    run("umount", &["--lazy", point_name]).unwrap();

    let mut target = GroupShape::new("ost0", "h0", &[]);
    target.children.clear();
    target.kind = "lustre/Lustre".to_owned();
    target.parameters.insert("target".to_owned(), disk.0.clone());
    target.parameters.insert("mountpoint".to_owned(), point_name.to_owned());
    let cluster = Cluster::start(Shape::hosts(1).group(target));

    let status =
        cluster.wait("the target is in the error state", |status| status.seen("ost0", "h0") == "error");
    let comment = status.resource("ost0").on["h0"].comment.clone().unwrap_or_default();
    assert!(comment.contains(&format!("the kernel still has {} mounted", disk.0)), "{comment}");
}

/// `heartbeat/ZFS` reports "not running" for a pool that is imported but faulted. Such a pool must be
/// exported before it is imported again. The mock `zpool` has one pool and is visible only to the agent.
#[test]
fn a_faulted_pool_is_exported_first() {
    assert_installed("ZFS");
    if !rustix::process::geteuid().is_root() {
        return harness::skip("needs root, to mount");
    }
    let scratch = harness::TestDirectory::new("pool");
    let programs = scratch.subdirectory("sbin");
    let script = "#!/bin/sh
cd DIR || exit 1
case $1 in
list)
    [ -e pool ] || exit 1
    case $* in
    *name,health*) printf 'tank\\t%s\\n' \"$(cat pool)\" ;;
    *health*) cat pool ;;
    *) echo tank ;;
    esac ;;
import) echo import >>log; echo ONLINE >pool ;;
export) echo export >>log; rm -f pool ;;
esac
";
    harness::write_program(&programs.join("zpool"), &script.replace("DIR", scratch.path().to_str().unwrap()));
    let mut pool = group("ZFS", "pool", "h0", &[]);
    pool.parameters.insert("pool".to_owned(), "tank".to_owned());
    pool = pool.resource_key("operations: {monitor: {interval: 200ms}}");
    let mut shape = Shape::hosts(1).ocf_root(ROOT).group(pool);
    let bind = format!("mount --bind {} /usr/local/sbin && exec \"$@\"", programs.display());
    let prefix = ["unshare", "--mount", "--propagation", "private", "sh", "-c", &bind, "sh"];
    shape.agent_prefix = prefix.map(str::to_owned).to_vec();
    let cluster = Cluster::start(shape);
    cluster.wait_phase(&["pool"], "running");
    fs::write(scratch.join("pool"), "FAULTED\n").unwrap();
    let log = || fs::read_to_string(scratch.join("log")).unwrap_or_default();
    cluster.wait_until("the pool is imported again", |_| log().matches("import").count() >= 2);
    assert_eq!(log(), "import\nexport\nimport\n");
    let status = cluster.wait_phase(&["pool"], "running");
    let failure = &status.resource("pool").failures[0];
    assert!(failure.what.contains("pool tank is imported (FAULTED)"), "{failure:?}");
    cluster.command_with("stop", &json!({"target": "pool"})).unwrap();
    cluster.wait_phase(&["pool"], "stopped");
}

/// An IP address in a network namespace is started, restarted after its manual removal, and stopped.
#[test]
fn an_address_is_kept() {
    assert_installed("IPaddr2");
    if !rustix::process::geteuid().is_root() {
        return harness::skip("needs root, to make a network namespace");
    }
    let namespace = format!("ct-{}", std::process::id());
    let ip = |arguments: &[&str]| {
        let mut all = vec!["-n", &namespace];
        all.extend(arguments);
        run("ip", &all)
    };
    if let Err(why) = run("ip", &["netns", "add", &namespace]) {
        return harness::skip(&format!("no network namespace: {why}"));
    }
    struct Namespace(String);
    impl Drop for Namespace {
        fn drop(&mut self) {
            let _ = run("ip", &["netns", "delete", &self.0]);
        }
    }
    let _namespace = Namespace(namespace.clone());
    ip(&["link", "set", "lo", "up"]).unwrap();
    ip(&["link", "add", "public", "type", "veth", "peer", "name", "other"]).unwrap();
    ip(&["address", "add", "198.51.100.1/24", "dev", "public"]).unwrap();
    ip(&["link", "set", "public", "up"]).unwrap();
    ip(&["link", "set", "other", "up"]).unwrap();
    let name = unique("address");
    let mut address = group("IPaddr2", &name, "h0", &[]);
    for (key, value) in [("ip", "198.51.100.7"), ("nic", "public"), ("cidr_netmask", "24")] {
        address.parameters.insert(key.to_owned(), value.to_owned());
    }
    address = address.resource_key("operations: {monitor: {interval: 200ms}}");
    let mut shape = Shape::hosts(1).ocf_root(ROOT).group(address);
    shape.agent_prefix = ["ip", "netns", "exec", &namespace].map(str::to_owned).to_vec();
    shape.manager_prefix.clone_from(&shape.agent_prefix);
    let cluster = Cluster::start(shape);
    let has_address = || ip(&["-4", "address", "show"]).is_ok_and(|shown| shown.contains("198.51.100.7/24"));
    cluster.wait_phase(&[&name], "running");
    assert!(has_address());
    ip(&["address", "del", "198.51.100.7/24", "dev", "public"]).unwrap();
    cluster.wait("the missing address is detected", |status| !status.resource(&name).failures.is_empty());
    cluster.wait_phase(&[&name], "running");
    assert!(has_address());
    cluster.command_with("stop", &json!({"target": name})).unwrap();
    cluster.wait_phase(&[&name], "stopped");
    assert!(!has_address());
}
