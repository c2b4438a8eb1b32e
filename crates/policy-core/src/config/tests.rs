use super::*;
use crate::policy::{Action, Limits, Scope};
use crate::units::{DAY, HOUR};

const SAMPLE: &str = include_str!("../../../../conf/policy.yaml");
const MANUAL: &str = include_str!("../../../../docs/policy/rules.md");
const MAN_PAGE: &str = include_str!("../../../../docs/reference/man/coordinatool-policy.yaml.5");

/// `text` starts in line 3.
fn parse_with_header(text: &str) -> Result<Parsed, Vec<Problem>> {
    parse(&format!("mount: /mnt/fs/\nchangelog_user: none\n{text}"), &NoAccounts)
}

#[track_caller]
fn assert_one(problems: &[Problem], line: usize, message: &str) {
    let is_expected = matches!(problems, [only] if only.line == line && only.message.contains(message));
    assert!(is_expected, "expected {line}: {message}, but found {problems:?}");
}

#[test]
fn the_sample_gets_the_documented_defaults() {
    let Parsed { config, warnings } = parse(SAMPLE, &NoAccounts).unwrap();
    assert_eq!(warnings, []);
    assert_eq!((config.scan_interval, config.keep_deleted), (Some(30 * DAY), 30 * DAY));
    assert_eq!(config.unarchived_alert, Some(DAY + HOUR));
    assert_eq!((config.catalog_interval, config.keep_catalogs), (Some(HOUR / 6), 7 * DAY));
    let rules = config.policy.rules.iter();
    let found: Vec<_> = rules
        .map(|rule| (rule.every.as_secs(), rule.limits.parallel, rule.limits.max_share_percent))
        .collect();
    assert_eq!(found, [(300, 1000, 100.0), (60, 16, 50.0), (3600, 1000, 10.0)]);
    let from_windows = format!("\u{feff}{}", SAMPLE.replace('\n', "\r\n"));
    assert_eq!(parse(&from_windows, &NoAccounts).unwrap().config, config);
}

#[test]
fn defaults_follow_the_rules_and_the_mode() {
    let config = parse_with_header("rules: [{name: a, action: remove, grace: 90d}]").unwrap().config;
    assert_eq!(
        (config.scan_interval, config.keep_deleted, config.unarchived_alert),
        (Some(DAY), 90 * DAY, None)
    );
}

#[test]
fn explicit_values_replace_the_defaults() {
    let text = "
        mount: /m
        changelog_user: {0: cl1-policy, MDT000a: cl2}
        scan_interval: never
        postgres_url_file: /url
        metrics_listen: 9000
        exclude: [size < 1, path under /m/a]
        rules:
          - name: a
            action: mirror
            quiet: 1h
            pools: flash
            mirrors: 2
            drop_others: true
            limits: {max_files: 1, max_bytes: 2K, max_share: 3%, min_errors: 4, max_error_rate: 5%, parallel: 6}";
    let config = parse(text, &NoAccounts).unwrap().config;
    assert_eq!(
        [0, 1, 10].map(|mdt| config.changelog_user.of(MdtIndex(mdt))),
        [Some("cl1"), None, Some("cl2")]
    );
    assert_eq!((config.scan_interval, config.metrics_listen.as_deref()), (None, Some("127.0.0.1:9000")));
    assert_eq!(config.index("fs"), IndexLocation::Postgres { url_file: "/url".into() });
    assert_eq!(config.policy.exclude.to_string(), r#"size < 1 or path under "a""#);
    let rule = &config.policy.rules[0];
    assert_eq!(
        rule.action,
        Action::Mirror {
            quiet: HOUR,
            pools: vec![Some("flash".into()), None],
            drop_others: true,
            watermark: None
        }
    );
    let limits = Limits {
        max_files: 1,
        round_files: MAX_FILES,
        max_bytes: 2048,
        max_share_percent: 3.0,
        min_errors: 4,
        max_error_percent: 5.0,
        parallel: 6,
        parallel_scope: Scope::Total,
    };
    assert_eq!(rule.limits, limits);
}

#[test]
fn invalid_settings_are_rejected() {
    for (text, message) in [
        ("exlude: size > 1", "did you mean exclude?"),
        ("exclude:", "no value"),
        ("exclude: ''", "expected a single value"),
        ("exclude: []", "empty"),
        ("exclude: {path: a}", "a mapping"),
        ("rules:", "expected a list"),
        ("mount: /b", "duplicate key"),
        ("scan_interval: 0", "`never`"),
        ("scan_threads: 0", "from 1 to"),
        ("state_dir: state", "absolute path"),
        ("metrics_listen: host", "ADDRESS:PORT"),
    ] {
        assert_one(&parse_with_header(text).unwrap_err(), 3, message);
    }
    for (user, message) in
        [("policy", "such as cl1"), ("{0010: cl1}", "decimal"), ("{0: cl1, MDT0000: cl2}", "twice")]
    {
        assert_one(
            &parse(&format!("mount: /m\nchangelog_user: {user}"), &NoAccounts).unwrap_err(),
            2,
            message,
        );
    }
    assert_one(&parse("mount: /m", &NoAccounts).unwrap_err(), 1, "`changelog_user` is missing");
    assert_one(&parse_with_header("api_listen: 1\ntls_ca: /a\ntls_key: /b").unwrap_err(), 1, "`tls_cert`");
}

#[test]
fn invalid_rules_are_rejected() {
    for (rule, message) in [
        ("archve", "did you mean `archive`"),
        ("archive, unles: size > 1", "did you mean unless?"),
        ("archive, when: ", "no value"),
        (r#"archive, when: name in ("a", "b")"#, "single quotes"),
        ("archive, hints: a=1,b=2", "single quotes"),
        ("archive, when: 'name == core.[0-9]*'", "between quotes"),
        ("archive, grace: 1d", "not a key of archive rules"),
        ("archive, every: 0s", "above zero"),
        ("archive, limits: {max_files: 2000001}", "to 2000000"),
        ("archive, limits: {max_bytes: 0}", "above zero"),
        ("release", "would release every file"),
        ("release, watermark: ", "expected a mapping"),
        ("release, watermark: {high: 85%}", "`low` is missing"),
        ("release, watermark: {high: 85%, low: 0.8}", "percentage"),
        ("release, watermark: {high: 80%, low: 85%}", "above `high`"),
        ("remove", "`grace` is missing"),
        ("remove, grace: 30", "no unit"),
        ("remove, grace: 6M", "ambiguous"),
        ("mirror", "needs `pools`"),
        ("mirror, pools: [a, b], mirrors: 1", "from 2 to 16"),
        ("migrate, pool: a, watermark: {high: 2%, low: 1%}", "`pool` is missing"),
        (
            "migrate, pool: a, watermark: {high: 2%, low: 1%, pool: a}",
            "`watermark.pool` and `pool` are the same",
        ),
        ("migrate, from_osts: [3], pool: a", "keeps each file in its pool"),
        ("migrate, from_osts: [0010]", "without leading zeros"),
        ("mirror, pools: [a], watermark: {high: 2%, low: 1%}", "drop_others: true"),
        ("mirror, pools: [a], drop_others: true, watermark: {high: 2%, low: 1%, pool: a}", "both name"),
        ("resync}, {name: a, action: resync", "also named"),
        ("resync}, {name: a/b, action: resync", "letters"),
    ] {
        assert_one(
            &parse_with_header(&format!("rules: [{{name: a, action: {rule}}}]")).unwrap_err(),
            3,
            message,
        );
    }
    let rules: Vec<_> = (0..=MAX_RULES).map(|n| format!("- {{name: r{n}, action: resync}}\n")).collect();
    assert_one(&parse_with_header(&format!("rules:\n{}", rules.concat())).unwrap_err(), 104, "at most 100");
}

#[test]
fn all_errors_are_reported_without_secrets() {
    let text = "postgres_url_file: postgres://a:secret@h\nexclude:\n- a\n- b\nrules:\n- name: a\n  action: \
                x\n  when: y";
    let errors = parse_with_header(text).unwrap_err();
    assert_eq!(Vec::from_iter(errors.iter().map(|error| error.line)), [3, 5, 6, 9, 10]);
    assert!(!errors[0].message.contains("secret"));
}

#[test]
fn likely_slips_cause_warnings() {
    for (text, message) in [
        ("scan_interval: never", "ctool policy scan"),
        ("exclude: path == scratch", "path under"),
        ("exclude: path == scratch/*", "path under"),
        ("exclude: path == home/*/.cache", "path under"),
        ("rules: [{name: a, action: archive, when: path != keep}]", "path under"),
        ("exclude: path == *.tmp", "`name`"),
        ("keep_deleted: 1d\nrules: [{name: a, action: remove, grace: 2d}]", "shorter than the `grace`"),
        ("rules: [{name: a, action: remove, grace: 6m}]", "only 6 min"),
        ("rules: [{name: a, action: remove, grace: 60m}]", "grace: `60m` means minutes"),
        ("rules: [{name: a, action: archive, quiet: 6m, every: 6m}]", "quiet: `6m` means minutes"),
        ("keep_deleted: 6m", "keep_deleted: `6m` means minutes"),
        ("rules: [{name: a, action: remove, grace: 1d}]\nexclude: xattr.user.a == b", "xattr.user.a"),
        ("rules: [{name: a, action: release, when: true}]", "no archive rule"),
        (
            "rules: [{name: a, action: archive}, {name: b, action: archive, when: size > 1}]",
            "rule `b`: the rule never acts",
        ),
    ] {
        let text = format!("{text}\nmigrate_hsm_allowed: false");
        assert_one(&parse_with_header(&text).unwrap().warnings, 3, message);
    }
    assert_eq!(parse_with_header("exclude: path != keep/*").unwrap().warnings, []);
}

#[test]
fn aliases_count_toward_the_size_limit() {
    let text = format!("exclude: [&a name == {}{}]", "x".repeat(20_000), ", *a".repeat(100));
    assert_one(&parse_with_header(&text).unwrap_err(), 1, "aliases are expanded");
}

#[test]
fn the_manual_has_every_key_and_valid_examples() {
    use rules::{ACTION_KEYS, COMMON_KEYS, LIMIT_KEYS, WATERMARK_KEYS};

    for key in [settings::KEYS, COMMON_KEYS, ACTION_KEYS, WATERMARK_KEYS, LIMIT_KEYS].concat() {
        assert!(MAN_PAGE.contains(&format!("\\fB{key}\\fR")), "the man page lacks {key}");
    }
    for block in MANUAL.split("```yaml\n").skip(1) {
        let example = block.split_once("```").unwrap().0;
        let parsed = if example.starts_with("mount") {
            parse(example, &NoAccounts)
        } else {
            parse_with_header(example)
        };
        assert_eq!(parsed.expect(example).warnings, []);
    }
}

#[test]
fn the_man_page_has_every_key_of_purge_rules_and_the_examples_are_valid() {
    let manual = include_str!("../../../../docs/policy/purge.md");
    for key in [purge::KEYS, purge::EXEMPTION_KEYS, purge::NOTIFY_KEYS].concat() {
        assert!(MAN_PAGE.contains(&format!("\\fB{key}\\fR")), "the man page lacks {key}");
    }

    let examples = manual.split("```yaml\n").skip(1).map(|block| block.split_once("```").unwrap().0);
    for example in examples.chain([include_str!("../../../../conf/policy-scratch.yaml")]) {
        let parsed =
            if example.contains("mount:") { parse(example, &NoAccounts) } else { parse_with_header(example) };
        assert_eq!(parsed.expect(example).warnings, []);
    }
}

#[test]
fn the_settings_load_whatever_is_wrong_with_the_rules() {
    for rules in [
        "exclude: owner == former-user",
        "rules:\n- {name: a, action: arhcive}",
        "rules:\n- name: a\n  when: 'size > 1\n  action: [release",
    ] {
        let text = format!("mount: /mnt/lustre\n{rules}\nchangelog_user: cl7\n");
        assert!(super::parse(&text, &super::NoAccounts).is_err(), "{text}");

        let config = super::parse_without_rules(&text).unwrap();
        assert_eq!(config.changelog_user, super::ChangelogUser::All("cl7".to_owned()));
        assert_eq!((config.policy.rules.len(), config.keep_deleted), (0, std::time::Duration::MAX));
    }
    assert!(super::parse_without_rules("mount: relative\nchangelog_user: cl1").is_err());
}

#[test]
fn an_age_in_m_is_ambiguous() {
    let parse = |age: &str| {
        let rule = format!("{{name: a, action: archive, every: 6m, when: last_access > {age}}}");
        super::parse(&format!("mount: /mnt\nchangelog_user: cl1\nrules: [{rule}]"), &super::NoAccounts)
    };
    let (short, long) = (parse("18m").unwrap(), parse("18min").unwrap());
    assert_eq!(short.config, long.config);
    assert_eq!((short.warnings.len(), long.warnings.len()), (1, 0));
    assert_eq!(parse("1h30m and size > 6m").unwrap().warnings, []);

    let excluding =
        "mount: /mnt\nchangelog_user: cl1\nexclude: [last_access < 6m, size > 6m, last_changed < '1m']";
    assert_eq!(super::parse(excluding, &super::NoAccounts).unwrap().warnings.len(), 2);
}
