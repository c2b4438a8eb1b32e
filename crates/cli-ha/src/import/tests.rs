use super::merge::merge;
use super::*;

/// Imports and merges texts as if each were a file.
fn import(texts: &[&str]) -> (Draft, Report) {
    let mut all = Draft::default();
    let mut report = Report::default();
    for text in texts {
        let draft = translate(text, "f", "/mnt", &mut Secrets::new(None), &mut report).unwrap();
        merge(&mut all, draft, &mut report);
    }
    (all, report)
}

#[track_caller]
fn expect_error(texts: &[&str], part: &str) {
    let (_, report) = import(texts);
    assert!(report.errors.iter().any(|error| error.contains(part)), "{part}: {report:?}");
}

fn pair(first: &str, second: &str, device: &str) -> String {
    format!(
        "node {first}\nnode {second}\nprimitive ost ocf:lustre:Lustre params target={device} mountpoint=/ost\n"
    )
}

#[test]
fn separate_pairs_may_reuse_names_and_device_paths() {
    let rest =
        "primitive ip IPaddr2 params ip=ADDRESS\ncolocation c -inf: ip ost\norder o Optional: ost ip\n";
    let first = pair("n1", "n2", "/dev/mapper/mpatha") + &rest.replace("ADDRESS", "10.0.0.1");
    let second = pair("n3", "n4", "/dev/mapper/mpatha") + &rest.replace("ADDRESS", "10.0.0.2");
    let (draft, report) = import(&[&first, &second]);
    assert_eq!(report.errors, [""; 0]);
    let roots: Vec<&str> = draft.groups.iter().map(|group| group.root.as_str()).collect();
    assert_eq!(roots, ["ost", "ip", "ost-n3", "ip-n3"]);
    assert_eq!(draft.groups[3].apart_from, ["ost-n3"]);
    assert_eq!(draft.groups[3].resources[0].after, ["ost-n3"]);
}

#[test]
fn a_later_file_must_not_be_stricter_than_the_first() {
    let ldev = "n1 n2 fs-OST0000 /dev/mapper/a\n";
    let cluster = pair("n1", "n2", "/dev/mapper/a");
    let banned = format!("{cluster}location l ost -inf: n2\n");
    let (draft, report) = import(&[&banned, ldev]);
    assert_eq!((draft.groups.len(), draft.groups[0].failover.len(), report.errors.len()), (1, 0, 0));
    expect_error(&[ldev, &banned], "put the more complete file first");
    expect_error(&[ldev, &pair("n1.example", "n2.example", "/dev/mapper/a")], "differ in their hosts");
    let grouped =
        |members: &str| format!("{cluster}primitive pool ZFS params pool=tank\ngroup g {members}\n");
    assert_eq!(import(&[&grouped("pool ost"), &grouped("pool ost")]).1.errors, [""; 0]);
    expect_error(&[&grouped("ost pool"), &grouped("pool ost")], "merge the groups by hand");
    let disk = "/dev/disk/by-id/wwn-1";
    expect_error(&[&pair("n1", "n2", disk), &pair("n3", "n4", disk)], "differ in their hosts");
    let fenced =
        |ip: &str| format!("{cluster}primitive f stonith:fence_apc params ip={ip} pcmk_host_list=n1\n");
    expect_error(
        &[&fenced("left"), &fenced("right")],
        "host n1: an earlier file has different fence devices",
    );
}

#[test]
fn ldev_conf_lines_that_cannot_be_preserved_are_errors() {
    for (text, part) in [
        ("n1 n2 fs-OST0000 zfs:tank/a\nn1 - fs-OST0001 zfs:tank/b\n", "target fs-OST0001 on n1"),
        ("n1 n2 fs-OST0000 /dev/a\nn3 n4 fs-OST0000 /dev/b\n", "target fs-OST0000 on n3"),
        ("n1 n2 fs-OST0000 md:/dev/md0\n", "line 1: no resource is generated to assemble"),
        (
            "n1 n2 fs-OST0000 /dev/a /dev/journal\n",
            "line 1: no resource is generated for the target's external journal",
        ),
    ] {
        expect_error(&[text], part);
    }
}

#[test]
fn settings_beyond_those_of_halo_are_errors() {
    let file = "hosts: [{hostname: a, fencing: [{agent: fence_apc, parameters: {password: x}}]}]
resources: [{name: r, kind: x/y}]
resource_groups: [{root: r, home_host: a}]\n";
    assert_eq!(import(&[file]).1.errors, [""; 0]);
    for changed in [
        file.replace("agent:", "delay: 5s, agent:"),
        file.replace("kind:", "operations: {monitor: {failures: 9}}, kind:"),
        format!("{file}notify: [{{mail: root}}]\n"),
    ] {
        expect_error(&[&changed], "needs no import");
    }
}

const SEVERAL_PARENTS: &str = "hosts: [{hostname: a}, {hostname: b}]
resources:
- {name: export, kind: x/y, parameters: {path: e}, dependents: [monitor]}
- {name: ost0, kind: lustre/Lustre, parameters: {target: /dev/a, mountpoint: /a}, dependents: [route, export]}
- {name: ost1, kind: lustre/Lustre, parameters: {target: /dev/b, mountpoint: /b}, dependents: [export, route]}
- {name: route, kind: x/y, parameters: {path: r}}
- {name: monitor, kind: x/y, parameters: {path: m}}
resource_groups:
- {root: ost0, home_host: a, failover_hosts: [b]}
- {root: ost1, home_host: b, failover_hosts: [a]}
";

#[test]
fn a_resource_of_halo_may_have_several_parents() {
    let (draft, report) = import(&[SEVERAL_PARENTS]);
    assert_eq!(report.errors, [""; 0]);

    let imported = config::load(&crate::draft::render(&draft), "imported").unwrap();
    assert_eq!(imported.config, config::load(SEVERAL_PARENTS, "input").unwrap().config);
}

#[test]
fn a_shared_dependent_is_not_lost_to_an_earlier_file() {
    expect_error(
        &["a b fs-OST0000 /dev/a\n", SEVERAL_PARENTS],
        "group ost0: an earlier file has the resource ost0",
    );
}

#[test]
fn clones_are_not_mistaken_for_resources_with_several_parents() {
    let file = SEVERAL_PARENTS.replace("resource_groups:", "- {name: net, kind: lnet}\nresource_groups:");
    expect_error(&[&format!("{file}clones: [{{root: net}}]\n")], "needs no import");
}
