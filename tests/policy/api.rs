//! The API, reloads and signals.

use std::process::Command;

use coordinatool_tls::pki::authority::Request;
use coordinatool_tls::pki::{Authority, Role};
use harness::policy::Engine;
use harness::{FailoverGroup, FileSet, MoverSettings, Redis, Settings, Testbed, Value, json};

use super::{ARCHIVE, RELEASE};

/// Commands for an enabled and paused rule, each with its status code, a part of its message, and the
/// resulting mode.
const COMMANDS: [(&str, u16, &str, &str); 10] = [
    ("rules/release/run", 409, "the rule is paused", "paused"),
    ("rules/relaese/resume", 404, "did you mean `release`", "paused"),
    ("rules/release/start", 404, "unknown action", "paused"),
    ("resume", 200, "except those paused by name: release", "paused"),
    ("pause", 200, "All rules are paused", "paused"),
    ("rules/release/resume", 200, "still paused", "paused"),
    ("rules/release/run", 409, "all rules are paused", "paused"),
    ("resume", 200, "resumed", "active"),
    ("rules/release/disable", 200, "dry-run", "dry_run"),
    ("rules/release/enable", 422, "definition", "dry_run"),
];

#[test]
fn the_replies_to_commands_explain_their_effect() {
    let bed = Testbed::start("policy-api-replies");
    let engine = Engine::start(&bed, RELEASE);
    engine.enable("release");
    engine.act("rules/release/pause");
    for (path, _, text, _) in COMMANDS {
        let answer = engine.post(path, &json!({}));
        assert!(answer.body.contains(text), "{path}: {answer:?}");
    }
}

#[test]
fn commands_are_checked_and_survive_a_restart() {
    let bed = Testbed::start("policy-api");
    let mut engine = Engine::start(&bed, RELEASE);
    engine.enable("release");
    engine.act("rules/release/pause");
    engine.stop();
    assert!(!engine.socket().exists());
    engine.spawn();
    engine.wait_scanned();
    for (path, code, _, mode) in COMMANDS {
        let answer = engine.post(path, &json!({}));
        assert_eq!(answer.code, code, "{path}: {answer:?}");
        assert_eq!(engine.rule("release")["mode"], mode, "{path}");
    }
    assert_eq!(engine.post("resume", &json!({"rule": "release"})).code, 422);
    for (path, methods) in engine.get("/api/v1/openapi.json").json()["paths"].as_object().unwrap() {
        let expected = if methods["get"].is_null() { 405 } else { 200 };
        assert_eq!(engine.get(&path.replace("{name}", "release")).code, expected, "{path}");
    }
}

#[test]
fn the_metrics_count_data_without_a_copy_and_are_documented() {
    let bed = Testbed::start("policy-metrics");
    std::fs::write(bed.mount(0).join("data"), [1; 1234]).unwrap();
    let engine = Engine::start(&bed, ARCHIVE);
    let metrics = || engine.get("/metrics").body;
    bed.wait("the file is counted", || metrics().contains("\nlustre_policy_unarchived_bytes 1234\n"));
    let manual = include_str!("../../docs/reference/policy.md");
    for line in metrics().lines().filter_map(|line| line.strip_prefix("# TYPE lustre_policy_")) {
        let (name, _) = line.split_once(' ').unwrap();
        assert!(manual.contains(&format!("`{name}`")), "{name} is not in the manual");
    }
}

#[test]
fn a_rejected_reload_keeps_the_rules_and_raises_an_alert() {
    let bed = Testbed::start("policy-reload");
    let mut engine = Engine::start(&bed, ARCHIVE);
    for (line, text) in [("exclde: size > 1", "policy.yaml:1:"), ("scan_threads: 3", "needs a restart")] {
        engine.reload(&format!("{line}\n{RELEASE}"));
        let alert = engine.alert("reload_failed", "").unwrap();
        assert!(alert["text"].to_string().contains(text), "{alert}");
        assert!(engine.rule("release").is_null());
    }
    assert_eq!(engine.run("archive")["end"], "completed");
    bed.wait("the alert is logged", || engine.process().log().contains("raised=reload_failed"));
    engine.reload(RELEASE);
    assert!(engine.rule("archive").is_null() && !engine.has_alert("reload_failed"));
    bed.wait("its end is logged", || engine.process().log().contains("cleared=reload_failed"));
}

#[test]
fn the_engine_serves_roles_and_follows_the_active_daemon_over_tls() {
    let bed = Testbed::start("policy-tls");
    let redis = Redis::start(&bed);
    let mut daemons = FailoverGroup::local(&bed, 2);
    let [first, second] = [0, 1].map(|node| daemons.address(node).ip());
    let directory = bed.directory().join("tls");
    let authority = Authority::create(&directory, "test").unwrap();
    for (name, role) in [
        ("hsm", Role::Server),
        ("policy", Role::Server),
        ("admin", Role::Admin),
        ("viewer", Role::ReadOnly),
        ("web", Role::Web),
        ("mover", Role::Mover),
    ] {
        authority.issue(&Request { addresses: vec![first, second], ..Request::new(name, role) }).unwrap();
    }
    let tls = directory.display();
    let settings = Settings::new().line(format!("redis_host {}", redis.host()));
    daemons.configure(&settings);
    for (node, address) in [first, second].iter().enumerate() {
        let files = format!("tls_ca {tls}/ca.crt\ntls_cert {tls}/hsm.crt\ntls_key {tls}/hsm.key");
        let api = format!("api_listen {address}:5125\nrole policy viewer\n{files}");
        daemons.configure_daemon(node, &settings.clone().line(api));
    }
    daemons.start();
    let _mover = MoverSettings::new(&bed, "mover", 3).start(&bed);
    let policy = format!(
        "hsm_daemon: ['{first}:5125', '{second}:5125']\napi_listen: {first}:5128\nweb: operator\n\
         tls_ca: {tls}/ca.crt\ntls_cert: {tls}/policy.crt\ntls_key: {tls}/policy.key\n{ARCHIVE}"
    );
    let _engine = Engine::start(&bed, &policy);
    FileSet::create(&bed, 0..2).wait_archived();
    daemons.switch_over(0, 1);
    FileSet::create(&bed, 2..4).wait_archived();

    for (name, method, path, is_allowed) in [
        ("mover", "GET", "status", false),
        ("viewer", "GET", "status", true),
        ("viewer", "POST", "pause", false),
        ("web", "POST", "rules/archive/pause", true),
        ("web", "POST", "rules/archive/enable", false),
        ("admin", "POST", "pause", true),
    ] {
        let output = Command::new("curl")
            .current_dir(&directory)
            .args([
                "-sS",
                "--noproxy",
                "*",
                "--cacert",
                "ca.crt",
                "-X",
                method,
                "-H",
                "Coordinatool-User: anna",
            ])
            .args(["-H", "Coordinatool-Confirm: archive"])
            .args(["--cert", &format!("./{name}.crt"), "--key", &format!("./{name}.key")])
            .arg(format!("https://{first}:5128/api/v1/policy/{path}"))
            .output()
            .unwrap();
        let answer: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        assert_eq!(answer["kind"].as_str(), (!is_allowed).then_some("forbidden"), "{name} {path}: {answer}");
    }
}
