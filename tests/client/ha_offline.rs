//! Tests the HA commands that need no manager: validation, discovery, import and certificates.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::ha_support::{RunResult, program, run, script};
use tempfile::tempdir;

fn ha(arguments: &[&str]) -> RunResult {
    let mut command = program("coordinatool-client");
    command.arg("ha").args(arguments);
    run(command)
}

fn halo(arguments: &[&str]) -> RunResult {
    let mut command = program("halo");
    command.args(arguments);
    run(command)
}

const GOOD: &str = "\
hosts:
- {hostname: oss1, fence_agent: powerman}
- {hostname: oss2, fence_agent: powerman}
resources:
- {name: pool1, kind: heartbeat/ZFS, parameters: {pool: pool1}, dependents: [ost1]}
- {name: ost1, kind: lustre/Lustre, parameters: {target: pool1/ost1, mountpoint: /mnt/ost1}, dependents: []}
resource_groups:
- {root: pool1, home_host: oss1, failover_hosts: [oss2]}
";

#[test]
fn a_good_configuration_is_summed_up() {
    let directory = tempdir().unwrap();
    let file = directory.path().join("halo.conf");
    std::fs::write(&file, GOOD).unwrap();
    let file = file.to_str().unwrap();
    let ran = ha(&["validate", file]);
    assert_eq!((ran.code, ran.err.as_str()), (Some(0), ""), "{ran:?}");
    assert!(ran.out.starts_with("cluster lustre: 2 hosts, 1 group, 2 resources\n"), "{ran:?}");
    assert!(
        ran.out.ends_with("GROUP  HOME  FAILOVER  RESOURCES\npool1  oss1  oss2      pool1 ost1\n"),
        "{ran:?}"
    );
    assert_eq!(halo(&["validate", "--config", file]), ran);
    assert_eq!(halo(&["--config", file, "validate"]), ran);
}

#[test]
fn all_problems_are_reported_with_their_location() {
    let directory = tempdir().unwrap();
    let file = directory.path().join("halo.conf");
    std::fs::write(
        &file,
        GOOD.replace("fence_agent: powerman}", "fence_agnt: x}").replace("[ost1]", "[ost2]"),
    )
    .unwrap();
    let file = file.to_str().unwrap();
    for (ran, name) in
        [(ha(&["validate", file]), "coordinatool-client"), (halo(&["validate", "--config", file]), "halo")]
    {
        assert_eq!((ran.code, ran.out.as_str()), (Some(64), ""), "{ran:?}");
        for (line, word) in [(2, "fence_agent"), (3, "fence_agent"), (5, "ost2")] {
            let place = format!("{name}: {file}:{line}: ");
            assert!(
                ran.err.lines().any(|text| text.starts_with(&place) && text.contains(word)),
                "{line}: {ran:?}"
            );
        }
    }
    let ran = ha(&["validate", "/no/such/file"]);
    assert_eq!(ran.code, Some(64));
    assert!(ran.err.contains("/no/such/file"), "{ran:?}");
    let ran = halo(&["validate"]);
    assert_eq!((ran.code, ran.err.as_str()), (Some(1), "Must specify config file using --config.\n"));
}

#[test]
fn missing_agents_are_reported() {
    let directory = tempdir().unwrap();
    let file = directory.path().join("ha.yaml");
    std::fs::write(&file, GOOD.replace("fence_agent: powerman", "fencing: [{agent: fence_nowhere}]"))
        .unwrap();
    let root = directory.path().join("ocf");
    std::fs::create_dir_all(root.join("resource.d/heartbeat")).unwrap();
    script(&root.join("resource.d/heartbeat"), "ZFS", "exit 0\n");
    let mut command = program("coordinatool-client");
    command
        .args(["ha", "validate", "--host-checks"])
        .arg(&file)
        .arg("--ocf-root")
        .arg(&root)
        .env("PATH", "/nowhere");
    let ran = run(command);
    assert_eq!(ran.code, Some(1), "{ran:?}");
    assert!(ran.err.contains("fence_nowhere is not installed: not found in"), "{ran:?}");
    assert!(ran.err.contains("resource.d/lustre/Lustre"), "{ran:?}");
    assert!(!ran.err.contains("ZFS"), "{ran:?}");
}

/// Ported from HALO's test suite.
#[test]
fn malformed_nodesets_are_refused() {
    for set in ["node[", "node]", "node[1-", "node[a-b]"] {
        for ran in [halo(&["discover", set]), ha(&["discover", set])] {
            assert_eq!((ran.code, ran.out.as_str()), (Some(2), ""), "{set}: {ran:?}");
            assert!(ran.err.contains("nodeset syntax error: unable to parse"), "{set}: {ran:?}");
        }
    }
}

/// Creates a fake `ssh`. Each host is a directory of fake programs.
fn fake_ssh(directory: &Path) -> String {
    for (host, tool, says) in [
        ("oss1", "mount", "echo 'a/ost0 on /mnt/ost0 type lustre (ro,svname=lab-OST0000,osd=osd-zfs)'"),
        ("oss1", "zpool", "printf 'a\\nrpool\\n'"),
        (
            "oss2",
            "mount",
            "echo '/dev/mapper/ost1 on /mnt/ost1 type lustre (ro,svname=lab-OST0001,osd=osd-ldiskfs)'",
        ),
        ("oss2", "blkid", "echo '/dev/sdc: LABEL=\"lab-OST0002\" TYPE=\"ext4\"'"),
        // These hide the ZFS of the machine that runs the test.
        ("oss1", "zfs", ""),
        ("oss2", "zfs", ""),
        ("oss2", "zpool", ""),
        ("oss1", "id", "echo 0"),
        ("oss2", "id", "echo 0"),
        ("oss1", "find", ""),
        ("oss2", "find", "printf '/dev/disk/by-id/wwn-0x5\\t../../sdc\\n'"),
    ] {
        std::fs::create_dir_all(directory.join(host)).unwrap();
        script(&directory.join(host), tool, &format!("{says}\n"));
    }
    let here = directory.display();
    // The arguments are: -o X -o Y HOST sh -s.
    let text = format!(
        "[ \"$1 $3 $6 $7\" = '-o -o sh -s' ] || exit 99\n\
         [ -d {here}/$5 ] || {{ echo \"ssh: no such host $5\" >&2; exit 255; }}\n\
         PATH={here}/$5:$PATH exec sh -s\n"
    );
    script(directory, "ssh", &text).display().to_string()
}

#[test]
fn discovery_builds_a_valid_configuration() {
    let directory = tempdir().unwrap();
    let ssh = fake_ssh(directory.path());
    let ran = ha(&["discover", "oss[1-2]", "--ssh-command", &ssh]);
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert_eq!(ran.err, "coordinatool-client: pool rpool on oss1 has no Lustre target and was skipped\n");
    for part in [
        "  - name: a\n    kind: heartbeat/ZFS\n    parameters:\n      pool: a\n    dependents: \
         [lab-OST0000]\n",
        "      target: /dev/mapper/ost1\n      mountpoint: /mnt/ost1\n",
        "  # lab-OST0002 was not mounted on any of the probed hosts\n",
        "      target: /dev/disk/by-id/wwn-0x5\n",
        "  - root: lab-OST0001\n    home_host: oss2\n",
    ] {
        assert!(ran.out.contains(part), "{part}: {}", ran.out);
    }
    let file = directory.path().join("ha.yaml");
    std::fs::write(&file, &ran.out).unwrap();
    let valid = ha(&["validate", file.to_str().unwrap()]);
    assert_eq!(valid.code, Some(0), "{valid:?}");
    assert_eq!(halo(&["discover", "oss1", "oss2", "--ssh-command", &ssh]).out, ran.out);
}

#[test]
fn discovery_continues_after_an_unreachable_host() {
    let directory = tempdir().unwrap();
    let ssh = fake_ssh(directory.path());
    let ran = ha(&["discover", "oss[2-3]", "--ssh-command", &ssh]);
    assert_eq!(ran.code, Some(1), "{ran:?}");
    assert!(ran.err.contains("oss3: ") && ran.err.contains("ssh: no such host oss3"), "{ran:?}");
    assert!(ran.out.contains("lab-OST0001"), "{ran:?}");
    let ran = ha(&["discover", "oss1", "--ssh-command", "/no/such/ssh"]);
    assert_eq!(ran.code, Some(1));
    assert!(ran.err.contains("oss1: cannot run /no/such/ssh: "), "{ran:?}");
    let silent = script(directory.path(), "silent", "exec sleep 600\n");
    let ran = ha(&["discover", "oss1", "--timeout", "1", "--ssh-command", silent.to_str().unwrap()]);
    assert_eq!(ran.code, Some(1));
    assert!(ran.err.contains("oss1: timed out after 1 s"), "{ran:?}");
}

#[test]
fn an_ldev_conf_is_enough() {
    let directory = tempdir().unwrap();
    let file = directory.path().join("ldev.conf");
    std::fs::write(&file, "mds1 mds2 MGS /dev/mgs\nbad line\noss1 oss2 lab-OST0000 zfs:a/ost0\n").unwrap();
    let ran = ha(&["discover", "--ldev", file.to_str().unwrap()]);
    // The invalid line may have described a target, so the result may be incomplete.
    assert_eq!(ran.code, Some(1), "{ran:?}");
    assert!(ran.err.contains("ldev.conf:2: expected at least four fields"), "{ran:?}");
    assert!(
        ran.out.contains("  - root: a\n    home_host: oss1\n    failover_hosts: [oss2]\n"),
        "{}",
        ran.out
    );
}

/// ldev.conf, HALO and Pacemaker files each convert to a valid configuration, also in combination.
#[test]
fn configurations_of_others_are_imported() {
    let directory = tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let valid = |text: &str| {
        let ran = ha(&["validate", &write("result.yaml", text)]);
        assert_eq!(ran.code, Some(0), "{ran:?}\n{text}");
        ran.out
    };
    let ldev = write("ldev.conf", "mds1 mds2 lab-MGS0000 zfs:m/mgs\nmds1 mds2 lab-MDT0000 zfs:m/mdt0\n");
    let ran = ha(&["import", &ldev]);
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert!(valid(&ran.out).ends_with("m      mds1  mds2      m lab-MDT0000 lab-MGS0000\n"), "{ran:?}");
    assert_eq!(ha(&["discover", "--ldev", &ldev]).code, Some(0));

    let halo_conf = "hosts:\n- hostname: oss1\n  fence_agent: redfish\n  \
                     fence_parameters: {username: u, password: geheim}\n  \
                     resources:\n    \
                     ost: {kind: lustre/Lustre, parameters: {target: p/o, mountpoint: /o}, requires: p}\n    \
                     p: {kind: heartbeat/ZFS, parameters: {pool: p}, requires: null}\n\
                     - {hostname: oss2, fence_agent: powerman, resources: {}}\n\
                     failover_pairs: [[oss1, oss2]]\n";
    let old = write("halo.conf", halo_conf);
    // A HALO configuration is also valid without an import.
    assert_eq!(halo(&["--config", &old, "validate"]).code, Some(0));
    let secrets = directory.path().join("secrets");
    let ran = ha(&["import", &old, &ldev, "--secrets", secrets.to_str().unwrap()]);
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert!(
        valid(&ran.out).contains("p      oss1  oss2      p ost\n") && !ran.out.contains("geheim"),
        "{ran:?}"
    );
    let password = secrets.join("oss1-password");
    assert_eq!(std::fs::read_to_string(&password).unwrap(), "geheim\n");
    assert_eq!(std::fs::metadata(&password).unwrap().permissions().mode() & 0o777, 0o600);
    // Existing secret files are never overwritten.
    assert_eq!(ha(&["import", &old, "--secrets", secrets.to_str().unwrap()]).code, Some(1));

    let data = harness::repository().join("tests/data/pacemaker");
    for file in ["site.xml", "site-pcs-0.10.txt", "site-pcs-0.11.10.txt", "site-crm-4.4.txt"] {
        let ran = ha(&["import", data.join(file).to_str().unwrap()]);
        assert_eq!(ran.code, Some(0), "{ran:?}");
        assert!(ran.out.contains("prefers: [healthLNET]"), "{ran:?}");
        assert!(valid(&ran.out).contains("  oss1  oss2      pool1 ost0 ost1\n"), "{ran:?}");
    }
    // crmsh masks passwords, and the mask must not be stored as one.
    let masked = directory.path().join("masked");
    let crm = data.join("site-crm-4.4.txt");
    let ran = ha(&["import", crm.to_str().unwrap(), "--secrets", masked.to_str().unwrap()]);
    assert!(ran.code == Some(1) && ran.err.contains("hides the value of fence-mds1-password"), "{ran:?}");
    assert!(masked.join("fence-oss-community").exists() && !masked.join("fence-mds1-password").exists());
    let mut relative = program("coordinatool-client");
    relative.args(["ha", "import", &old, "--secrets", "relative"]).current_dir(directory.path());
    let ran = run(relative);
    assert!(ran.code == Some(0) && directory.path().join("relative/oss1-password").exists(), "{ran:?}");
    let ran = ha(&["import", data.join("small.xml").to_str().unwrap()]);
    assert!(ran.code == Some(1) && ran.err.contains("left out: clone ms"), "{ran:?}");
    for (text, says) in [
        ("primitive ost ocf:lustre:Lustre\n", "cibadmin -Q"),
        ("[[hosts]]\nhostname = \"a\"\n", "tomllib"),
        ("<html/>", "<html>"),
        ("what is this\n", "expected a mapping"),
    ] {
        let ran = ha(&["import", &write("other", text)]);
        assert_eq!((ran.code, ran.out.as_str()), (Some(1), ""), "{text}: {ran:?}");
        assert!(ran.err.contains(says), "{text}: {ran:?}");
    }
}

#[test]
fn certificates_are_issued_and_shown() {
    let directory = tempdir().unwrap();
    let dir = directory.path().join("ca");
    let dir = dir.to_str().unwrap();
    let ran = ha(&["ca", "issue", "oss1", "--dir", dir]);
    assert_eq!(ran.code, Some(1));
    assert!(ran.err.contains("cert init"), "{ran:?}");
    assert_eq!(ha(&["ca", "init", "--dir", dir, "--name", "lab"]).code, Some(0));
    let ran = ha(&["ca", "init", "--dir", dir, "--name", "lab"]);
    assert_eq!(ran.code, Some(1), "an authority is not overwritten: {ran:?}");
    assert_eq!(ha(&["ca", "issue", "oss[1-2]", "--dir", dir]).code, Some(0));
    assert_eq!(ha(&["ca", "issue", "oss1", "--dir", dir]).code, Some(1));
    assert_eq!(ha(&["ca", "issue", "oss1", "--dir", dir, "--renew", "--also", "10.0.0.1"]).code, Some(0));
    // `--renew` with a mistyped name does not issue a new certificate.
    let ran = ha(&["ca", "issue", "osss1", "--dir", dir, "--renew"]);
    assert_eq!(ran.code, Some(1), "{ran:?}");
    assert!(ran.err.contains("osss1.crt") && ran.err.contains("cannot renew"), "{ran:?}");
    assert_eq!(ha(&["ca", "issue", "mgmt", "--dir", dir, "--role", "manager"]).code, Some(0));
    assert_eq!(ha(&["ca", "issue", "oss[1-2]", "--dir", dir, "--renew", "--also", "x"]).code, Some(2));
    let ran = ha(&["ca", "show", "--dir", dir]);
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert!(ran.out.contains("oss2") && ran.out.contains("10.0.0.1"), "{ran:?}");
    let shown = ha(&["ca", "show", "--json", "--dir", dir]).out;
    let rows: Vec<serde_json::Value> = serde_json::from_str(&shown).unwrap();
    let roles: Vec<_> =
        rows.iter().map(|row| (row["name"].as_str().unwrap(), row["role"].as_str().unwrap())).collect();
    assert_eq!(roles, [("ca", "authority"), ("mgmt", "manager"), ("oss1", "agent"), ("oss2", "agent")]);
    assert_eq!(rows[2]["also"], serde_json::json!(["10.0.0.1"]));
    let ran = ha(&["ca", "issue", "web", "--dir", dir, "--role", "web"]);
    assert!(ran.out.contains("/etc/coordinatool-web") && !ran.out.contains("coordinatool/tls"), "{ran:?}");
    // A server has the CA certificate but not the CA key.
    std::fs::remove_file(Path::new(dir).join("ca.key")).unwrap();
    assert_eq!(ha(&["ca", "show", "--dir", dir]).code, Some(0));
}

/// The JSON report has the same content and exit code as the text report.
#[test]
fn reports_come_as_json() {
    let json = |ran: &RunResult| serde_json::from_str::<serde_json::Value>(&ran.out).unwrap();
    let directory = tempdir().unwrap();
    let file = directory.path().join("ha.yaml");
    std::fs::write(&file, GOOD).unwrap();
    let file = file.to_str().unwrap();
    let ran = ha(&["validate", "--json", file]);
    assert_eq!((ran.code, ran.err.as_str()), (Some(0), ""), "{ran:?}");
    let report = json(&ran);
    assert_eq!(
        (&report["valid"], &report["host_problems"]),
        (&true.into(), &serde_json::Value::Null),
        "{report}"
    );
    assert!(
        !report["hosts"].as_array().unwrap().is_empty() && report["groups"][0]["home"].is_string(),
        "{report}"
    );
    std::fs::write(file, GOOD.replace("fence_agent: powerman}", "fence_agnt: x}")).unwrap();
    let ran = ha(&["validate", "--json", file]);
    assert_eq!((ran.code, ran.err.as_str()), (Some(64), ""), "{ran:?}");
    let report = json(&ran);
    assert_eq!((&report["valid"], &report["problems"][0]["line"]), (&false.into(), &2.into()), "{report}");
    let ran = ha(&["validate", "--json", "/no/such/file"]);
    assert_eq!((ran.code, &json(&ran)["valid"]), (Some(64), &false.into()));

    let authority = directory.path().join("ca");
    let dir = authority.to_str().unwrap();
    assert_eq!(ha(&["ca", "init", "--name", "lab", "--dir", dir]).code, Some(0));
    assert_eq!(ha(&["ca", "issue", "oss1", "--dir", dir]).code, Some(0));
    let shown = json(&ha(&["ca", "show", "--json", "--dir", dir]));
    assert_eq!((&shown[1]["name"], &shown[1]["role"]), (&"oss1".into(), &"agent".into()), "{shown}");
}
