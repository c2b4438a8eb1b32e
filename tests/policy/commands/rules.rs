//! The verbs of `ctool policy`.

use std::fs;

use harness::Testbed;

use super::Site;

const RULES: &str = "  - {name: big, action: release, when: size > 3B}
  - {name: old, action: release, when: last_access > 30d}
  - {name: space, action: release, watermark: {high: 85%, low: 80%}}
  - {name: expire, action: remove, grace: 10d}
";

#[test]
fn a_rule_is_previewed_explained_enabled_and_run() {
    let bed = Testbed::start("policy-verbs");
    let mut site = Site::start(&bed, RULES);
    site.write(&[("d/big", "12345"), ("d/small", "1"), ("d/x.tmp", "excluded"), ("d/gone", "1")]);
    site.archive();
    fs::remove_file(site.path("d/gone")).unwrap();
    site.wait_until_deleted("d/gone");

    assert!(site.run("policy preview --list", 0).starts_with("big       5 B  d/big\n"));
    let space = site.json("policy preview --rule space", 0);
    assert_eq!(space["matching"]["files"], 2);
    assert_eq!(space["next_run"]["files"], 0);
    assert_eq!(space["at_watermark"]["bytes"], 6);
    assert_eq!(site.json("policy preview --rule expire", 0)["waiting"]["files"], 1);
    site.run("policy preview --rule typo", 3);

    let explanation = site.run("policy explain d/big", 0);
    for expected in
        ["has a current copy", "due now", "ctool policy enable big", "due in ", "below the watermark"]
    {
        assert!(explanation.contains(expected), "{expected}");
    }
    assert_eq!(site.json("policy explain d/x.tmp", 0)["rules"][0]["reason"], "excluded");
    let gone = site.json("policy explain d/gone", 0);
    let grace = gone["rules"][4]["due"].as_i64().unwrap() - gone["deleted"].as_i64().unwrap();
    assert_eq!((grace + 1800) / 3600, 240);
    site.run("policy explain d/typo", 3);

    let is_released = || bed.lustre().hsm_states(&[site.path("d/big")])[0].flags & harness::RELEASED != 0;
    assert_eq!(site.json("policy run big --wait", 0)["run"]["end"], "dry_run");
    site.run("policy pause big", 0);
    site.run("policy enable big", 0);
    assert!(site.run("policy run big --wait", 1).contains("paused"));
    assert!(!is_released());
    site.run("policy resume big", 0);
    site.run("policy run --wait", 0);
    assert!(is_released());
    site.run("policy disable big", 0);
    site.run("policy enable typo", 3);
    assert!(site.run("policy status", 0).lines().next().unwrap().contains("current copy"));

    // Edit the rule without a reload. A preview would now show a rule that the engine has not loaded.
    fs::write(
        site.engine.policy_path(),
        fs::read_to_string(site.engine.policy_path()).unwrap().replace("3B", "4B"),
    )
    .unwrap();
    assert!(site.run("policy enable big", 1).contains("reload"));
    site.engine.stop();
    assert!(site.run("policy status", 1).contains("cannot connect to the policy engine"));
}

#[test]
fn check_and_import_need_no_lustre() {
    let bed = Testbed::start("policy-check");
    let run = |verb, text: &str, code| {
        let path = bed.directory().join("input");
        fs::write(&path, text).unwrap();
        let output = bed.client(&["policy", verb, path.to_str().unwrap()], "");
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap())
    };
    let [_, errors] =
        run("check", "mount: /absent\nchangelog_user: cl1\nrules: [{name: a, action: arhcive}]", 64);
    assert!(errors.contains("input:3: error: "), "{errors}");

    let robinhood = r#"
        General { fs_path = "/absent"; }
        ChangeLog { MDT { mdt_name = "MDT0000"; reader_id = "cl1"; } }
        define_policy lhsm_archive {
            scope { type == file }
            status_manager = lhsm(archive);
            default_action = lhsm.archive;
            default_lru_sort_attr = last_mod;
        }
        lhsm_archive_rules { ignore { size > 1TB } rule default { condition { last_mod > 1h } } }
        lhsm_archive_trigger { trigger_on = periodic; check_interval = 1h; }
    "#;
    let [yaml, _] = run("import", robinhood, 0);
    assert!(run("check", &yaml, 0)[0].contains("is valid: 1 rule"));
    run("import", &robinhood.replace("size > 1TB", "colour == red"), 1);
}
