//! Tests `ctool support-bundle` with planted secrets. Each of them contains `PLANTED`, or is a known number.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde_json::json;

use crate::ha_support::{Manager, good, program, refused, run, script};

const PIN: &str = "918273";

const HSM_CONFIG: &str = "\
host 127.0.0.1
max_archive 4
# redis_password PLANTED-in-comment
redis_password PLANTED-under-unknown-key
PLANTED-on-its-own-line
redis_password_file DIR/redis-password
redis_host redis://admin:PLANTED-in-url@redis1
reconcile_command /usr/bin/sshpass -p PLANTED-in-command ssh mds1
destination 1 s3://bucket/hsm?endpoint=http://ENDPOINT&credentials=DIR/s3&sse_c=PLANTED-in-option
";

const HA_CONFIG: &str = "\
cluster: {name: lab, etcd: ['root:PLANTED-in-address@etcd1'], detection_time: 7s}
hosts:
- hostname: oss1 # PLANTED-in-yaml-comment
  fence_parameters: {ip: 10.0.0.9, password: PLANTED-for-bmc, pin: 918273, odd:PLANTED-in-key}
  fencing: [{agent: fence_x, secrets: {password: DIR/bmc}, parameters: {name: PLANTED-harmless-key}}]
notify: [{webhook: 'https://chat.example/PLANTED-in-webhook', new_key: [PLANTED-in-list]}]
";

const JOURNAL: &str = "\
hsm1 coordinatool: mover m1 connected
hsm1 coordinatool: AUTH PLANTED-in-redis-file failed
hsm1 coordinatool: ran /usr/bin/sshpass -p PLANTED-in-command
hsm1 coordinatool-mover: signing with PLANTED-in-s3-file
mgmt1 coordinatool: fence_x said: bad login PLANTED-for-bmc, PLANTED-in-bmc-file, PLANTED-in-status
mgmt1 coordinatool: fence_x --passwd PLANTED-only-in-log
mgmt1 coordinatool: POST https://chat.example/PLANTED-only-in-logged-url failed
mgmt1 coordinatool-policy: near PLANTED-in-invalid-file
";

fn manager() -> Manager {
    Manager::start(|request, _| match request.path.as_str() {
        "/api/v1/ha/status" => good(json!({
            "cluster": "lab", "managed": true, "epoch": 3, "superseded": false, "maintenance_until": null,
            "hosts": [], "commands": [],
            "alerts": [{"severity": "warning", "object": "oss1", "text": "PLANTED-for-bmc is wrong",
                "command": null, "since": 0}],
            "groups": [{
                "id": "db", "managed": true, "phase": "running", "waits_for": [], "home": "oss1",
                "failover": [], "location": "oss1", "stopped_by_operator": false, "maintenance_until": null,
                "resources": [{"id": "db", "kind": "a/b", "parent": null, "depth": 0, "on": {},
                    "failures": [], "stopped_by_operator": false,
                    "parameters": {"target": "/dev/mapper/db", "login": "PLANTED-in-status"}}],
            }],
        })),
        _ => refused(404, &["not found"]),
    })
}

/// Returns the name and text of each file, as tar(1) unpacks them.
fn unpack(archive: &Path) -> String {
    let mut tar = program("tar");
    tar.args(["--extract", "--gzip", "--to-stdout", "--verbose", "--file"]).arg(archive);
    let result = run(tar);
    assert_eq!(result.code, Some(0), "{result:?}");
    result.err + &result.out
}

#[test]
fn a_bundle_has_the_settings_and_logs_but_no_secret() {
    let manager = manager();
    // The doctor may test the bucket. This server closes each connection.
    let bucket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = bucket.local_addr().unwrap().to_string();
    std::thread::spawn(move || bucket.incoming().for_each(drop));
    let directory = manager.directory.path();
    for (name, text) in [
        ("coordinatool.conf", HSM_CONFIG),
        ("ha.yaml", HA_CONFIG),
        ("policy.yaml", "mount: [/mnt\npassword: PLANTED-in-invalid-file\n"),
        ("redis-password", "PLANTED-in-redis-file\n"),
        ("bmc", "PLANTED-in-bmc-file\n"),
        ("s3", "[default]\naws_secret_access_key = PLANTED-in-s3-file\n"),
        ("journal", JOURNAL),
    ] {
        let text = text.replace("DIR", directory.to_str().unwrap()).replace("ENDPOINT", &endpoint);
        fs::write(directory.join(name), text).unwrap();
    }
    script(directory, "journalctl", &format!("cat {}/journal", directory.display()));
    let archive = directory.join("bundle.tar.gz");
    let create = || {
        let mut command = program("ctool");
        command
            .arg("support-bundle")
            .arg(&archive)
            .env("PATH", format!("{}:/usr/bin:/bin", directory.display()));
        command.env("COORDINATOOL_CONF", directory.join("coordinatool.conf"));
        command.env("HALO_CONFIG", directory.join("ha.yaml"));
        command.env("COORDINATOOL_POLICY", directory.join("policy.yaml"));
        command.env("COORDINATOOL_HA_SOCKET", manager.socket()).env("COORDINATOOL_SERVICES", "/dev/null");
        run(command)
    };

    let result = create();

    assert_eq!(result.code, Some(0), "{result:?}");
    let text = unpack(&archive) + &result.out + &result.err;
    let leaks: Vec<&str> =
        text.lines().filter(|line| line.contains("PLANTED") || line.contains(PIN)).collect();
    assert_eq!(leaks, [""; 0]);
    for wanted in [
        "/versions.txt\n",
        "/doctor.txt\n",
        "max_archive 4\n",
        "s3://bucket/hsm?endpoint=http://127.0.0.1:",
        "detection_time: 7s\n",
        "hostname: oss1\n",
        "/dev/mapper/db",
        "(hidden) is wrong",
        "mover m1 connected\n",
        "policy.yaml: it is not valid YAML",
    ] {
        assert!(text.contains(wanted), "{wanted}:\n{text}");
    }
    assert_eq!(fs::metadata(&archive).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(create().code, Some(1), "an existing file must not be replaced");
}
