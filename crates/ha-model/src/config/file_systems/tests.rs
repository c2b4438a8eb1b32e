//! Tests of parsing file systems and their targets.

use crate::config::{Config, File, Loaded, Problem, difference, load, load_with};

const MAIN: &str = "\
hosts: [{hostname: a, self_protection: 60}, {hostname: b, self_protection: 60}, {hostname: x-c}, {hostname: d}]
resources:
- {name: pool, kind: heartbeat/ZFS, parameters: {pool: tank}, dependents: [mgs]}
- {name: mgs, kind: lustre/Lustre, parameters: {target: tank/o, mountpoint: /mnt/o/}}
resource_groups: [{root: pool, home_host: b, failover_hosts: [a]}]
";
/// The resource named `mgs` is deliberately an OST, to show that configured roles override names.
const HOME: &str = "\
name: home
nids: {a: [10.0.0.1@tcp, 10.1.0.1@o2ib], b: 10.0.0.2@tcp}
targets:
- {name: OST0000, resource: mgs, serial: s0}
- {name: home-MDT0001, hosts: [b, a], device: /dev/mapper/m1, auto_failback: true}
- name: MDT0000
  mgs: true
  hosts: [a, b]
  device: /dev/mapper/m0
  serial: s1
  format: true
  format_options: ['--mkfsoptions=-i 4096']
  operations: {start: {timeout: 10m}}
";
const WORK: &str = "\
name: work
mgs: home
nids: {x-c: [10.0.0.3@tcp]}
targets:
- {name: MDT0000, hosts: x-c, device: /dev/sda, mountpoint: /w, serial: s2, format: true}
- {name: OST000A, hosts: [x-c], device: /dev/sdb}
";
const OTHER: &str = "\
name: other
targets: [{name: MDT0000, hosts: a, device: /dev/y}, {name: MGT, hosts: d, device: /dev/z}]
";

/// Loads the test files after replacing `old` with `new` in the first file that contains it.
fn changed(old: &str, new: &str) -> Result<Loaded, Vec<Problem>> {
    let mut texts = [MAIN, HOME, WORK, OTHER].map(str::to_owned);
    let text = texts.iter_mut().find(|text| text.contains(old)).expect(old);
    *text = text.replacen(old, new, 1);
    let file =
        |(name, text): (&&str, &String)| File { name: format!("ha.d/{name}.yaml"), text: text.clone() };
    let files: Vec<File> = ["home", "work", "other"].iter().zip(&texts[1..]).map(file).collect();
    load_with(&texts[0], "ha.yaml", &files)
}

fn config(old: &str, new: &str) -> Config {
    changed(old, new).unwrap_or_else(|problems| panic!("{problems:#?}")).config
}

#[test]
fn targets_become_resources_and_groups() {
    let Loaded { config, warnings, .. } = changed("", "").unwrap();
    assert_eq!(warnings, []);
    let home = &config.file_systems["home"];
    let work = &config.file_systems["work"];
    let targets = home.targets.iter().chain(&work.targets);
    let lines: Vec<_> = targets
        .map(|t| format!("{} {} {} {} {}", t.name, t.resource, t.hosts.join(","), t.device, t.mountpoint))
        .collect();
    let expected = [
        "home-MDT0000 home-MDT0000 a,b /dev/mapper/m0 /mnt/lustre/home-MDT0000",
        "home-MDT0001 home-MDT0001 b,a /dev/mapper/m1 /mnt/lustre/home-MDT0001",
        "home-OST0000 mgs b,a tank/o /mnt/o",
        "work-MDT0000 work-MDT0000 x-c /dev/sda /w",
        "work-OST000a work-OST000a x-c /dev/sdb /mnt/lustre/work-OST000a",
    ];
    assert_eq!(lines, expected);
    assert_eq!(home.mgs.format, Some(vec!["--mkfsoptions=-i 4096".to_owned()]));
    assert_eq!(work.source().unwrap(), "10.0.0.1@tcp,10.1.0.1@o2ib:10.0.0.2@tcp:/work");
    let resource = &config.resources["home-MDT0000"];
    assert_eq!(resource.spec.parameters["make_mountpoint"], "true");
    assert_eq!(resource.start_timeout.map(|time| time.as_secs()), Some(600));
    assert!(config.groups["home-MDT0001"].auto_failback);
}

#[test]
fn start_order_uses_configured_roles() {
    let config = config("", "");
    for (name, before) in [
        ("home-MDT0000", ""),
        ("home-MDT0001", "home-MDT0000"),
        ("mgs", "home-MDT0000 home-MDT0001"),
        ("work-MDT0000", "home-MDT0000"),
        ("work-OST000a", "work-MDT0000 home-MDT0000"),
        ("other-MGT", ""),
        ("other-MDT0000", "other-MGT"),
    ] {
        assert_eq!(config.resources[name].targets_before.join(" "), before, "{name}");
    }
}

#[test]
fn each_error_is_reported_once_with_file_line_and_key() {
    for (old, new, expected_text) in [
        ("name: work", "name: workplace", "work.yaml:1: name: invalid name \"workplace\""),
        ("name: work", "name: play", "work.yaml:1: name: the file for file system play must be named"),
        (
            "name: work",
            "name: home",
            "work.yaml:1: name: file system home is already defined in ha.d/home.yaml:1",
        ),
        ("mgs: home", "mgs: [home", "work.yaml:3: mgs[0]: invalid YAML"),
        ("mgs: home", "mgs: hom", "work.yaml:2: mgs: there is no file system \"hom\"; did you mean home?"),
        ("mgs: home", "mgs: work", "work.yaml:2: mgs: work has no MGS of its own"),
        ("mgs: home", "", "work.yaml:1: targets: work has no MGS"),
        ("mountpoint: /w", "mgs: true", "work.yaml:2: mgs: work already has an MGS: work-MDT0000"),
        ("/dev/y", "/dev/y, mgs: true", "other.yaml:2: targets[1]: other already has an MGS"),
        ("OST000A", "OST000A, mgs: true", "work.yaml:6: targets[1].mgs: `mgs` can be changed only on an MDT"),
        ("{name: MDT0000", "{name: MDT0001", "work.yaml:1: targets: work has no MDT0000"),
        (
            "{name: MDT0000",
            "{name: MDT0",
            "work.yaml:5: targets[0].name: \"MDT0\" is not a valid target name",
        ),
        ("OST000A", "home-OST000a", "work.yaml:6: targets[1].name: home-OST000a is not a target of work"),
        (
            "OST000A",
            "work-MDT0000",
            "work.yaml:6: targets[1].name: work-MDT0000 is already defined in line 5",
        ),
        (
            "s2",
            "s1",
            "work.yaml:5: targets[0].serial: serial s1 is already used by the target in ha.d/home.yaml:10",
        ),
        ("serial: s2, ", "", "work.yaml:5: targets[0].format: cannot format a device without"),
        (
            "s0",
            "s0, format: true",
            "home.yaml:4: targets[0].format: cannot format a target that has `resource`",
        ),
        ("s0", "s0, hosts: a", "home.yaml:4: targets[0].hosts: this key cannot be used with `resource`"),
        ("/dev/sda", "tank/m", "work.yaml:5: targets[0].format: cannot format a ZFS dataset"),
        ("/dev/sda", "-oloop", "work.yaml:5: targets[0].device: \"-oloop\" is neither"),
        ("/w,", "/,", "work.yaml:5: targets[0].mountpoint: \"/\" is not a plain"),
        (
            "[x-c], device: /dev/sdb",
            "[a], device: tank/o",
            "work.yaml:6: targets[1].device: resource work-OST000a has the same device tank/o as \
                 mgs in ha.yaml:4",
        ),
        (", device: /dev/sdb", "", "work.yaml:6: targets[1].device: this required key is missing"),
        ("[x-c]", "[x-d]", "work.yaml:6: targets[1].hosts: there is no host \"x-d\""),
        ("[x-c]", "[x-c, x-c]", "work.yaml:6: targets[1].hosts: x-c is already in this list"),
        ("[x-c]", "[]", "work.yaml:6: targets[1].hosts: the target has no host"),
        (
            "[10.0.0.3@tcp]",
            "[]",
            "work.yaml:5: targets[0].format: cannot format work-MDT0000 without the NIDs of x-c",
        ),
        (
            "mgs: home",
            "mgs: other",
            "work.yaml:5: targets[0].format: cannot format work-MDT0000 without the NIDs of d",
        ),
        (
            "/w,",
            "/w, mount_options: '-o acl',",
            "work.yaml:5: targets[0].mount_options: mount option \"-o acl\" must begin",
        ),
        (
            "/w,",
            "/w, mount_options: 'skpath=/a b',",
            "work.yaml:5: targets[0].mount_options: mount option \"skpath=/a b\" must not",
        ),
        (
            "/w,",
            "/w, mount_options: [acl, writeconf],",
            "work.yaml:5: targets[0].mount_options: mount option \"writeconf\" is for",
        ),
        (
            "s0",
            "s0, mount_options: acl",
            "home.yaml:4: targets[0].mount_options: this key cannot be used with `resource`",
        ),
        ("/w,", "/w, prefers: [net],", "work.yaml:5: targets[0].prefers: there is no clone \"net\""),
        ("10.0.0.3@tcp", "10.0.0.3", "work.yaml:3: nids.x-c: \"10.0.0.3\" is not a NID"),
        (
            "'--mkfsoptions=-i 4096'",
            "--reformat",
            "home.yaml:12: targets[2].format_options: --reformat is not allowed",
        ),
        (
            "resource: mgs",
            "resource: mgt",
            "home.yaml:4: targets[0].resource: there is no resource mgt in any group; did you",
        ),
        ("resource: mgs", "resource: pool", "home.yaml:4: targets[0].resource: resource pool does not mount"),
        (
            "hosts: [x-c], device: /dev/sdb",
            "resource: mgs",
            "work.yaml:6: targets[1].resource: resource mgs already mounts the target in \
                 ha.d/home.yaml:4",
        ),
        (
            "resource_groups",
            "- {name: other-MGT, kind: x/y}\nresource_groups",
            "other.yaml:2: targets[1].name: resource other-MGT is already defined in ha.yaml:5",
        ),
    ] {
        let lines: Vec<_> = changed(old, new).expect_err(new).iter().map(ToString::to_string).collect();
        assert!(
            lines.len() == 1 && lines[0].starts_with(&format!("ha.d/{expected_text}")),
            "{expected_text}: {lines:#?}"
        );
    }
}

#[test]
fn failover_risks_cause_warnings() {
    for (old, new, expected_text) in [
        (
            "/dev/mapper/m1",
            "/dev/sdc",
            "ha.d/home.yaml:5: targets[1].device: /dev/sdc may refer to a different device",
        ),
        ("/dev/mapper/m1", "data/m1", "ha.d/home.yaml:5: targets[1].device: no resource imports the pool"),
        (
            "/dev/sdb",
            "/dev/sdb, mountpoint: /w",
            "ha.d/work.yaml:6: targets[1].mountpoint: work-OST000a and work-MDT0000 have the same \
                 mount point /w",
        ),
        (
            "hosts: d",
            "hosts: b",
            "ha.d/other.yaml:2: targets[1]: other-MGT and home-MDT0000 are both an MGS, but a server can run only one MGS: a failover",
        ),
        (
            "'--mkfsoptions=-i 4096'",
            "--skipmmp",
            "ha.d/home.yaml:12: targets[2].format_options: mkfs.lustre of Lustre 2.17.0",
        ),
        (
            "b: 10.0.0.2@tcp",
            "b: ['FD00:0::1@tcp', 'fd00::1@tcp0']",
            "ha.d/home.yaml:2: nids.b: fd00::1@tcp0 is already listed",
        ),
        ("[b, a]", "[b, x-c]", "ha.yaml:1: hosts[2]: host x-c cannot be fenced"),
    ] {
        let lines: Vec<_> = changed(old, new).unwrap().warnings.iter().map(ToString::to_string).collect();
        assert!(lines.len() == 1 && lines[0].starts_with(expected_text), "{expected_text}: {lines:#?}");
    }
}

#[test]
fn two_mgss_that_have_only_the_same_host_are_an_error() {
    let second =
        "file_systems: [{name: z, targets: [{name: MDT0000, mgs: true, hosts: d, device: /dev/x}]}]\n";
    let problems = changed("", second).unwrap_err();
    assert!(problems[0].to_string().contains("both can run only on d"), "{problems:?}");
}

#[test]
fn a_target_has_mount_options_and_prefers_clones() {
    let text = "
hosts: [{hostname: a}]
resources: [{name: net, kind: lnet}]
clones: [{root: net}]
file_systems:
- name: fs
  targets: [{name: MDT0000, mgs: true, hosts: a, device: /dev/x, prefers: [net], mount_options: [acl, 'skpath=/k/,noscrub']}]
";
    let config = load(text, "f").unwrap_or_else(|problems| panic!("{problems:#?}")).config;
    assert_eq!(config.resources["fs-MDT0000"].spec.parameters["mountoptions"], "-o acl,skpath=/k/,noscrub");
    assert_eq!(config.groups["fs-MDT0000"].prefers.join(" "), "net");
}

#[test]
fn source_stored_in_etcd_includes_the_ha_d_files() {
    let listed = "{name: z, mgs: home, targets: [{name: MDT0000, hosts: a, device: /dev/x}]}";
    for list in ["", "file_systems:\n", &format!("file_systems: [{listed}]\n")] {
        let config = config("", &format!("cluster: {{etcd: [m1]}}\n{list}"));
        assert_eq!(config.file_systems.contains_key("z"), list.contains('['));
        assert_eq!(load(config.source.as_ref().unwrap(), "etcd").unwrap().config, config);
    }
}

#[test]
fn hosts_alone_are_valid_and_the_sample_file_system_loads() {
    let hosts = "hosts: [{hostname: mds1}, {hostname: mds2}]";
    assert!(load(hosts, "f").unwrap().warnings[0].message.contains("no groups"));
    let text = include_str!("../../../../../conf/ha.d/scratch.yaml.sample").to_owned();
    let loaded = load_with(hosts, "f", &[File { name: "scratch.yaml".to_owned(), text }]).unwrap();
    assert_eq!(loaded.config.groups.len(), 4);
}

#[test]
fn difference_lists_file_system_changes() {
    let old = config("", "");
    for (from, to, line) in [
        ("10.0.0.3@tcp", "10.0.0.4@tcp", "~ file system work: NIDs of x-c 10.0.0.3@tcp -> 10.0.0.4@tcp"),
        ("s2", "naa.5000C500A1B2C3D4", "~ file system work: work-MDT0000 serial s2 -> 5000c500a1b2c3d4"),
        ("s2", "s3", "~ file system work: work-MDT0000 serial s2 -> s3"),
        ("s2, format: true", "s2", "~ file system work: work-MDT0000 format true -> false"),
        ("OST000A", "OST000B", "~ file system work: target work-OST000b is added"),
        ("OST000A", "OST000B", "~ file system work: target work-OST000a is removed"),
    ] {
        let lines = difference(&old, &config(from, to));
        assert!(lines.iter().any(|found| found == line), "{lines:#?}");
    }
    let lines = difference(&load(MAIN, "f").unwrap().config, &old);
    assert!(lines.contains(&"+ file system work (2 targets, MGS on home-MDT0000)".to_owned()), "{lines:#?}");
}

const ON_ZFS: &str = "\
name: z
nids: {a: 10.0.0.1@tcp, b: 10.0.0.2@tcp}
zpools:
- name: meta
  hosts: [a, b]
  properties: {ashift: 12}
  vdevs:
  - {type: mirror, disks: [{device: /dev/mapper/d0, serial: s0}, {device: /dev/mapper/d1, serial: s1}]}
  - {class: spare, disks: [{device: /dev/mapper/d2, serial: s2}]}
targets:
- {name: MGT, device: meta/mgt, format: true}
- {name: MDT0000, device: meta/mdt, format: true}
- {name: OST0000, device: tank/new, format: true}
- {name: OST0001, hosts: a, device: /dev/mapper/o, serial: s3}
";

fn load_on_zfs(old: &str, new: &str) -> Result<Loaded, Vec<Problem>> {
    load_with(MAIN, "ha.yaml", &[File { name: "z.yaml".to_owned(), text: ON_ZFS.replacen(old, new, 1) }])
}

#[test]
fn datasets_join_the_group_of_their_pool() {
    let Loaded { config, warnings, .. } = load_on_zfs("", "").unwrap();
    assert_eq!(warnings, []);
    assert_eq!(config.groups["meta"].members.join(" "), "meta z-MGT z-MDT0000");
    assert_eq!(config.groups["pool"].members.join(" "), "pool mgs z-OST0000");
    assert_eq!(config.resources["meta"].spec.kind, "heartbeat/ZFS");

    let hosts: Vec<String> = config.file_systems["z"].targets.iter().map(|it| it.hosts.concat()).collect();
    assert_eq!(hosts, ["ab", "ab", "ba", "a"]);
}

#[test]
fn mistakes_in_pools_are_reported() {
    for (old, new, expected) in [
        ("serial: s2", "serial: s0", "serial s0 is already used in line 8"),
        ("serial: s2", "serial: s3", "serial s3 is already used in line 14"),
        ("/dev/mapper/d2", "/dev/mapper/o", "/dev/mapper/o is the device of z-OST0001"),
        ("/dev/mapper/d2", "-f", "is not a plain absolute path"),
        (", serial: s2", "", "serial: this required key is missing"),
        ("type: mirror, ", "", "type: this required key is missing"),
        ("type: mirror", "type: raidz2", "a raidz2 vdev needs 3 or more disks"),
        ("type: mirror", "type: mirror, class: log", "at least one vdev of the class `data`"),
        ("class: spare", "class: spare, type: mirror", "a spare vdev cannot have the type mirror"),
        ("class: spare", "class: spares", "expected one of data, special"),
        ("ashift: 12", "multihost: off", "the property multihost cannot be set here"),
        ("ashift: 12", "-f: x", "is not a pool property"),
        ("name: meta", "name: mirror0", "ZFS reserves"),
        ("targets:", "- {name: idle, hosts: a}\ntargets:", "pool idle holds no target"),
        ("targets:", "- {name: tank, hosts: a}\ntargets:", "several resources import a pool named tank"),
        ("tank/new", "tnak/new", "there is no pool tnak"),
        ("tank/new", "meta/mdt", "has the same device meta/mdt"),
        ("tank/new", "tank/new, serial: s9", "this key cannot be used with a dataset"),
        ("tank/new", "tank/new, format_options: [--device-size=1]", "is not supported on ZFS"),
        ("serial: s3", "serial: s3, format_options: [--backfstype=zfs]", "does not match `device`"),
    ] {
        let problems = load_on_zfs(old, new).map(|_| ()).expect_err(new);
        assert!(problems.iter().any(|it| it.to_string().contains(expected)), "{expected}: {problems:#?}");
    }
}
