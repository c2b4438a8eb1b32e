//! Tests that generate drafts from mock surveys and load them.

use coordinatool_ha_api::file_system::Draft;
use coordinatool_ha_api::file_system::device::{Device, HostSurvey, MountedTarget, Signature, Survey};
use coordinatool_ha_api::ids::HostId;

use super::*;
use crate::config::{Config, File, load_with};
use crate::file_system::site::Site;

const MAIN: &str = "\
hosts: [{hostname: a}, {hostname: b}, {hostname: c}]
resources: [{name: zfs, kind: lustre/Lustre, parameters: {target: tank/o, mountpoint: /o}},
            {name: alias, kind: lustre/Lustre, parameters: {target: /dev/disk/by-path/p, mountpoint: /alias/}}]
resource_groups: [{root: zfs, home_host: c}, {root: alias, home_host: b, failover_hosts: [a]}]";
const OLD: &str = "\
name: old
nids:
  a: [10.0.0.1@tcp]
targets:
- {name: MDT0000, mgs: true, hosts: [a], device: /dev/m/old, serial: old}
- {name: OST0001, hosts: [a], device: /dev/m/gone}
";

fn config(texts: &[&str]) -> Config {
    let files: Vec<_> =
        texts.iter().map(|text| File { name: "f".to_owned(), text: (*text).to_owned() }).collect();
    load_with(MAIN, "ha.yaml", &files)
        .unwrap_or_else(|problems| panic!("{problems:#?}\n{}", texts.concat()))
        .config
}

/// Builds surveys from a `;`-separated device list. Each entry has the hosts that see the device, its serial,
/// and `KEY=VALUE` options. A device with a `label` is mounted on its first host.
fn surveys(devices: &str) -> Vec<HostSurvey> {
    let host = |(name, number): (&str, u8)| {
        let mut survey = Survey { nids: vec![format!("10.0.0.{number}@tcp")], ..Survey::default() };
        for words in devices.split("; ").map(|device| device.split(' ').collect::<Vec<_>>()) {
            let value = |key: &str| {
                words.iter().find_map(|word| Some(word.strip_prefix(key)?.strip_prefix('=')?.to_owned()))
            };
            match words[..] {
                [hosts, ..] if !hosts.contains(name) => continue,
                [_, "silent"] => {
                    return HostSurvey { host: name.into(), survey: None, error: Some("lost".to_owned()) };
                }
                [_, "nolnet"] => {
                    survey.nids.clear();
                    continue;
                }
                _ => {}
            }
            let serial = Some(words[1].to_owned()).filter(|serial| serial != "-");
            let path = value("path").unwrap_or(format!("/dev/m/{}", words[1]));
            let label = value("label").filter(|_| words[0].starts_with(name));
            survey.devices.push(Device {
                serial: serial.clone(),
                path: path.clone(),
                size: value("mib").map_or(2048, |size| size.parse::<u64>().unwrap()) << 20,
                model: Some("ACME\nname: x".to_owned()),
                in_use: label.as_ref().map(|_| "mounted".to_owned()),
                signature: value("holds").map(|label| Signature { kind: "ext4".to_owned(), label }),
            });
            survey.targets.extend(label.map(|label| MountedTarget {
                mountpoint: value("on").unwrap_or(format!("/{label}")),
                label,
                is_mgs: words.contains(&"mgs"),
                device: path,
                serial,
                mgs_nodes: vec![value("node").unwrap_or("10.0.0.1@tcp0".to_owned())],
            }));
        }
        HostSurvey { host: name.into(), survey: Some(survey), error: None }
    };
    [("a", 1), ("b", 2), ("c", 3)].map(host).into()
}

/// Loads a draft and returns a summary of the file system followed by the draft's text, or the reasons why
/// there is no draft.
fn outcome(files: &[&str], name: &str, draft: Result<Draft, Vec<String>>) -> String {
    let draft = match draft {
        Ok(draft) => draft,
        Err(lines) => return format!("refused: {}", lines.join("; ")),
    };
    let config = match draft.extends {
        true => config(&[&append(files[0], &draft.text).unwrap()]),
        false => config(&[files, &[&draft.text]].concat()),
    };
    let system = &config.file_systems[name];
    let targets = system.targets.iter().map(|target| {
        let format = if target.format.is_some() { "!" } else { "" };
        format!(
            "{}={}{format}@{}",
            target.resource,
            target.serial.as_deref().unwrap_or("-"),
            target.hosts.concat()
        )
    });
    format!("{}: {}.\n{}", system.mgs.name, targets.collect::<Vec<_>>().join(" "), draft.text)
}

#[test]
fn free_devices_become_a_file_system_that_loads() {
    let pair = "ab 1; ab 2 mib=1024; ab 3; ab 4";
    for (files, name, devices, wanted, expected) in [
        (
            &[][..],
            "fs",
            pair,
            "",
            "fs-MDT0000: fs-MDT0000=2!@ab fs-OST0000=1!@ba fs-OST0001=3!@ab fs-OST0002=4!@ba.",
        ),
        (&[], "fs", pair, "b", "fs-MDT0000=2!@b fs-OST0000=1!@b "),
        (&[], "1234", "ab 1; c 2 mib=512", "", "1234-MDT0000=1!@ab 1234-OST0000=2!@c."),
        (&[], "fs", "ab 1", "", "OST: only one device"),
        (&[], "fs", "ab 1; c silent", "", "# cannot read the devices and mounts of c: lost"),
        (
            &[],
            "fs",
            "ab 1; c 1 path=/dev/sdb",
            "",
            "MDT0000 cannot fail over to c, where its device is named /dev/sdb",
        ),
        (&[], "fs", "a 1 path=/dev/sda; a 1; b 1", "", "fs-MDT0000=1!@ab."),
        (&[], "fs", "a 1 path=/dev/vdb; b 2 path=/dev/vdb", "", "fs-MDT0000=1!@a fs-OST0000=2!@b."),
        (
            &[],
            "fs",
            "a 1 path=/dev/disk/by-label/x; b 2 path=/dev/disk/by-label/x",
            "",
            "/dev/disk/by-label/x on b: its path already belongs to the device 1",
        ),
        (&[OLD], "fs", "bc gone", "", "fs-MDT0000=gone!@bc."),
        (&[OLD], "fs", "ab gone", "b", "its path already belongs to old-OST0001"),
        (&[], "fs", "ab loop:x", "", "fail over only if x is the same file"),
        (&[], "fs", "ab 1; ab 2 label=MGS", "", "a already runs an MGS, and a server can run only one"),
        (
            &[],
            "fs",
            "ca 1 label=x-OST0000",
            "a",
            "refused: no device is free; /dev/m/1 on a: in use on c (mounted)",
        ),
        (
            &[],
            "fs",
            "ab 1 holds=data",
            "",
            "refused: no device is free; /dev/m/1 on a, b: it contains data (ext4)",
        ),
        (&[], "fs", "a -", "", "refused: no device is free; /dev/m/- on a: it has no serial"),
        (&[], "fs", "a 1 mib=1", "", "too small"),
        (&[], "fs", "a 1 mib=64; b 1", "", "different sizes"),
        (&[], "fs", "ab 1; b nolnet", "", "refused: b reports no NIDs"),
        (&[], "fs", "ab 1; a 2 label=fs-OST0000", "", "refused: fs is already mounted"),
        (&[OLD], "fs", "ab 1; ab 2", "", "old-MDT0000: fs-MDT0000=1!@ba fs-OST0000=2!@ba."),
        (&[OLD], "fs", "bc 1", "", "fs-MDT0000: "),
        (
            &[OLD],
            "fs",
            "a old; a gone",
            "",
            "its path already belongs to old-OST0001; /dev/m/old on a: it belongs to the target \
             old-MDT0000",
        ),
        (&[OLD], "old", "ab 1; ab 2", "", "old-OST0001=-@a old-OST0004=1!@ba old-OST0005=2!@ba."),
        (&[OLD], "old", "a 1; c 2 holds=old-OST0009; c 3 holds=x-OST0010", "", " old-OST000a=1!@a."),
        (&[OLD], "old", "a 1; c 2 holds=old=OST0009", "", " old-OST000a=1!@a."),
        (&[OLD], "old", "a 1; c 2 holds=old-OSTffdf", "", "refused: old has too few OST indexes left"),
    ] {
        let site = Site { config: &config(files), surveys: &surveys(devices) };
        let wanted: Vec<HostId> = wanted.split_terminator(' ').map(HostId::from).collect();
        let registered = Registered::from([("old-OST0003".to_owned(), Vec::new())]);
        let found = outcome(files, name, from_devices(site, name, &wanted, &registered));
        assert!(found.contains(expected), "{devices}: {expected}:\n{found}");
    }
}

#[test]
fn free_devices_become_pools_of_equal_disks() {
    for (layout, devices, expected) in [
        ("raidz1:3", "ab 1; ab 2 mib=1024; ab 3; ab 4 mib=1024; ab 5", "mirror 2 4, raidz1 1 3 5"),
        ("mirror:2", "ab 1; ab 2; ab 3; bc 4; ab 5 mib=4096; bc 6", "mirror 1 2, mirror 4 6"),
        ("stripe:1", "ab 1; ab 2 mib=1024; ab 3 mib=64", "stripe 2, stripe 1"),
        ("mirror:2", "ab 1 mib=1024; ab 2; ab 3", "the smallest free device is chosen for MDT0000"),
    ] {
        let site = Site { config: &config(&[]), surveys: &surveys(devices) };
        let found = match from_devices_on_zfs(site, "fs", &[], &Registered::new(), &layout.parse().unwrap()) {
            Ok(draft) => {
                let config = config(&[&draft.text]);
                let vdevs = config.zpools().flat_map(|pool| pool.vdevs).map(|vdev| {
                    let serials: Vec<&str> = vdev.disks.iter().map(|disk| disk.serial.as_str()).collect();
                    format!("{} {}", vdev.redundancy, serials.join(" "))
                });
                vdevs.collect::<Vec<_>>().join(", ")
            }
            Err(lines) => lines[0].split(',').next().unwrap().to_owned(),
        };
        assert_eq!(found, expected, "{layout}: {devices}");
    }
}

#[test]
fn mounted_targets_become_a_file_system_that_loads() {
    let mdt = "ba 1 label=fs-MDT0000";
    let both = "ab 1 label=fs-MDT0000 mgs";
    for (files, first, more, expected) in [
        (&[][..], both, "cb 2 label=fs-OST000a", "fs-MDT0000: fs-MDT0000=1@ab fs-OST000a=2@cb."),
        (
            &[],
            both,
            "c - label=fs-OST0000 path=tank/o; ab 3 label=fs-OST0001 on=/alias",
            " zfs=-@c alias=3@ba.",
        ),
        (&[], both, "c 2 label=fs-OST0000 on=/alias", " fs-OST0000=2@c."),
        (
            &[],
            both,
            "c - label=fs-OST0000 path=tank/x",
            "refused: zfs uses a pool named tank, but no resource imports that pool on c",
        ),
        (&[], both, "c - label=fs-OST0000 path=p/x", "# pool p cannot fail over"),
        (&[], both, "b - label=fs-OST0007 path=p/x", "# pool p may fail over to its service nodes (a)"),
        (
            &[],
            both,
            "c - label=fs-OST0000 path=p/x; b - label=fs-OST0001 path=p/y",
            "each have a pool named p",
        ),
        (
            &[],
            both,
            "c - label=fs-OST0000 path=p/x; c - label=new-OST0000 path=p/y",
            "also holds new-OST0000",
        ),
        (&[], both, "c 1 path=/dev/sdb", "# fs-MDT0000 cannot fail over to c"),
        (&[], both, "c - label=fs-OST0000", "# fs-OST0000 has no serial"),
        (&[], both, "c 2 label=fs-MDT0000 mgs", "# double mount: fs-MDT0000 is mounted on both a and c"),
        (&[], both, "c silent", "# fs-OST0007 is registered with the MGS but not mounted"),
        (&[], both, "ab 2 label=fs-OST0007", "# clients cannot reach fs-OST0007 on b"),
        (&[], both, "ab 2 label=fs-OST0007", " fs-OST0007=2@a."),
        (&[], both, "cba 2 label=fs-OST0007", " fs-OST0007=2@ca."),
        (&[], both, "ab 2 label=fs-OST0007; b nolnet", " fs-OST0007=2@a."),
        (
            &[],
            mdt,
            "ab 2 label=MGS",
            "# clients cannot reach fs-MGT on b, which is not one of its service nodes; run",
        ),
        (&[], mdt, "c 2 label=MGS; a 3 label=MGS", "fs-MGT: fs-MGT=3@a fs-MDT0000=1@ba."),
        (&[], "b 1 label=fs-MDT0000 node=0@lo", "a 2 label=MGS; b 3 label=MGS", "fs-MGT=3@b "),
        (
            &[],
            mdt,
            "c 2 label=MGS; a silent",
            "refused: the MGS of fs is not mounted on any of the hosts; cannot read the devices \
                 and mounts of a",
        ),
        (
            &[],
            mdt,
            "a old label=old-MDT0000 mgs",
            "refused: the MGS of fs is on old-MDT0000; run `ctool fs import old`",
        ),
        (&[OLD], mdt, "a old label=old-MDT0000 mgs", "old-MDT0000: fs-MDT0000=1@ba."),
        (&[], "a 1 label=MGS", "a 2 label=fs-OST0000", "refused: fs-MDT0000 is not mounted"),
        (&[], "a 1 label=MGS", "a 2 label=x-OST0000", "refused: no target of fs is mounted"),
    ] {
        let site = Site { config: &config(files), surveys: &surveys(&format!("{first}; {more}")) };
        let registered = Registered::from([("fs-OST0007".to_owned(), vec!["10.0.0.1@tcp".to_owned()])]);
        let found = outcome(files, "fs", from_mounted(site, "fs", &registered));
        assert!(found.contains(expected), "{more}: {expected}:\n{found}");
    }
}

#[test]
fn an_import_copies_the_mount_options_that_every_start_needs() {
    let surveys = surveys("a 1 label=fs-MDT0000 mgs; b 2 label=fs-OST0000; c 3 label=fs-OST0001");
    let site = Site { config: &config(&[]), surveys: &surveys };
    let mdt = "ro,svname=fs-MDT0000,mgs,osd=osd-ldiskfs,user_xattr,errors=remount-ro";
    let ost = "rw,svname=fs-OST0000,abort_recov,nomgs,noscrub,mgsnode=1@tcp,fd00::2@tcp:3@o2ib,\
               osd=osd-ldiskfs,errors=panic,max_sectors_kb=4096";
    let options = [("a", "/fs-MDT0000", mdt), ("b", "/fs-OST0000", ost)]
        .map(|(host, mountpoint, shown)| (host.into(), [(mountpoint.to_owned(), shown.to_owned())].into()));

    let draft = from_mounted_with_options(site, "fs", &Registered::new(), &options.into()).unwrap();

    let config = config(&[&draft.text]);
    let targets = &config.file_systems["fs"].targets;
    let copied: Vec<String> = targets.iter().map(|target| target.mount_options.join(",")).collect();
    assert_eq!(copied, ["", "noscrub,errors=panic,max_sectors_kb=4096", ""]);
    assert!(draft.warnings.iter().any(|line| line.contains("the agents on c are too old")), "{draft:?}");
}

#[test]
fn unconfigured_mounted_file_systems_are_listed() {
    let devices = "ab 1 label=fs-OST0000 on=/alias; ba 2 label=fs-MDT0000; a 3 label=MGS; c 4 label=x-OST0000 node=9@kfi";
    let all = Site { config: &config(&[]), surveys: &surveys(devices) }.complete(Vec::new());
    let lines = all.iter().map(|system| {
        let targets =
            system.targets.iter().map(|target| format!(" {}@{}", target.name, target.hosts.concat()));
        format!("{:?} {:?}{}", system.source, system.mgs, targets.collect::<String>())
    });
    let expected = [
        r#"Some("10.0.0.1@tcp0:/fs") Some("fs-MGT") fs-MGT@a fs-MDT0000@ba fs-OST0000@ba"#,
        r#"Some("9@kfi:/x") None x-OST0000@c"#,
    ];
    assert_eq!(lines.collect::<Vec<_>>(), expected);
}
