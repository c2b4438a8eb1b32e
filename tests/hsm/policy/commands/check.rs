//! Faults of the policy file that only the site reveals, and the engine's behavior with invalid rules.

use std::fs;
use std::os::unix::fs::symlink;

use harness::Testbed;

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
    }
    bed.wait("an alert is raised", || site.engine.has_alert("empty_protection"));
    site.engine.reload(&policy("real/keep"));
    site.run("policy check", 0);
    bed.wait("the alert clears", || !site.engine.has_alert("empty_protection"));

    bed.lustre().set_parameter("hsm.remove_archive_on_last_unlink", "1");
    assert!(site.run("policy check", 64).contains("remove_archive_on_last_unlink"));
    site.engine.write_policy("changelog_user: cl9");
    assert!(site.run("policy check", 64).contains("has no user cl9"));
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
