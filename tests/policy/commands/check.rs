//! Faults of the policy file that only the site reveals, and the engine's behavior with invalid rules.

use std::fs;
use std::os::unix::fs::symlink;

use harness::Testbed;
use harness::policy::Engine;

use super::Site;

#[test]
fn a_protection_that_protects_nothing_is_an_error_and_an_alert() {
    let bed = Testbed::start("policy-empty-protection");
    let mut site = Site::start(&bed, "");
    site.write(&[("real/keep/file", "data")]);
    symlink("real", site.path("alias")).unwrap();
    let policy =
        |path| format!("exclude: path under {path}\nrules: [{{name: r, action: remove, grace: 9d}}]");

    for (path, cause) in [("alias/keep", "is a symbolic link"), ("real/kept", "does not exist")] {
        site.engine.reload(&policy(path));
        assert!(site.run("policy check", 64).contains(cause));
        site.run(&format!("policy check {}", site.engine.policy_path().display()), 64);
    }
    bed.wait("an alert is raised", || site.engine.has_alert("empty_protection"));
    site.engine.reload(&policy("real/keep"));
    site.run("policy check", 0);
    bed.wait("the alert clears", || !site.engine.has_alert("empty_protection"));

    bed.lustre().set_parameter("hsm.remove_archive_on_last_unlink", "1");
    assert!(site.run("policy check", 64).contains("remove_archive_on_last_unlink"));
    site.engine.write_policy("changelog_user: cl9");
    assert!(site.run("policy check", 64).contains("has no user cl9"));
    let draft = format!("policy check {}", site.engine.policy_path().display());
    assert!(site.run(&draft, 0).contains("has no user cl9"));
    site.engine.write_policy("mount: /absent");
    assert!(site.run("policy check", 64).contains("/absent"));
}

#[test]
fn an_engine_with_invalid_rules_still_records_deletions() {
    let bed = Testbed::start("policy-invalid-rules");
    let mut site = Site::start(&bed, "");
    site.write(&[("file", "data")]);
    site.archive();
    site.engine.stop();

    site.engine.write_policy("exclude: group == no-such-group\nrules: [{name: a, action: archive}]");
    site.engine.spawn();
    assert!(site.engine.has_alert("rules_invalid"));
    fs::remove_file(site.path("file")).unwrap();
    site.run("undelete file", 0);
    assert!(site.engine.rule("a").is_null());

    site.engine.reload("rules: [{name: a, action: archive}]");
    assert!(!site.engine.has_alert("rules_invalid") && !site.engine.rule("a").is_null());
}

/// Returns the errors of `ctool policy check` on a host that cannot read the parameters of the MDTs.
fn errors_on_client(bed: &Testbed, engine: &Engine<'_>) -> String {
    let programs = bed.directory().join("client-programs");
    if !programs.exists() {
        fs::create_dir(&programs).unwrap();
        symlink(bed.mount(0).join(".lustre/bin/lfs"), programs.join("lfs")).unwrap();
    }

    let output = engine.command("ctool").env("PATH", programs).args(["policy", "check", "--json"]).output();
    let result: harness::Value = String::from_utf8(output.unwrap().stdout).unwrap().parse().unwrap();
    assert_eq!(
        result["unchecked"].as_array().unwrap().len(),
        1,
        "only the parameters are unchecked: {result}"
    );
    result["errors"].to_string()
}

#[test]
fn a_probe_finds_an_mdt_without_a_user_and_a_mask_that_omits_records() {
    let bed = Testbed::start("policy-probe");
    bed.wait("the embedded Lustre provides lfs", || bed.mount(0).join(".lustre/bin/lfs").exists());
    let lustre = bed.lustre().client();
    lustre.register_changelog_user(0, None).unwrap();
    lustre.set_param("mdd.*.changelog_mask", "-RENME -HSM").unwrap();

    let mut engine = Engine::new(&bed, "policy", "rules: []");
    let errors = errors_on_client(&bed, &engine);
    assert!(errors.contains("MDT0000.changelog_mask='+RENME +HSM'"), "{errors}");
    assert!(errors.contains("MDT0001 changelog_register"), "{errors}");

    engine.spawn();
    bed.wait("both alerts are raised", || {
        engine.has_alert("changelog_mask") && engine.has_alert("changelog_silent")
    });

    // The engine probes a new changelog user at once.
    lustre.set_param("mdd.*.changelog_mask", "+RENME +HSM").unwrap();
    lustre.register_changelog_user(1, None).unwrap();
    assert_eq!(errors_on_client(&bed, &engine), "[]");
    harness::policy::register_changelog_users(&bed);
    engine.reload("changelog_user: cl2\nrules: []");
    bed.wait("the alerts clear", || {
        !engine.has_alert("changelog_mask") && !engine.has_alert("changelog_silent")
    });
}

#[test]
fn a_probe_reveals_a_wrong_user_on_an_idle_mdt() {
    let bed = Testbed::start("policy-probe-user");
    bed.wait("the embedded Lustre provides lfs", || bed.mount(0).join(".lustre/bin/lfs").exists());
    harness::policy::register_changelog_users(&bed);
    let mut engine = Engine::new(&bed, "policy", "changelog_user: {0: cl1, 1: cl7}\nrules: []");
    engine.spawn();
    bed.wait("an alert is raised", || engine.has_alert("changelog_user_lost"));
    assert!(errors_on_client(&bed, &engine).contains("MDT0001 has rejected the changelog user cl7"));
}
