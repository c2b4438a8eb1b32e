//! Tests of the site file's syntax and rules.

use super::*;
use crate::plan;

pub(crate) fn site(text: &str) -> Site {
    plan::load(text, "site.yaml").unwrap()
}

/// Returns the line and the key of each error.
fn errors(text: &str) -> Vec<(usize, String)> {
    plan::load(text, "site.yaml")
        .unwrap_err()
        .into_iter()
        .map(|problem| (problem.line, problem.key))
        .collect()
}

#[test]
fn the_template_is_valid_with_and_without_its_commented_keys() {
    let template = site(TEMPLATE);
    assert_eq!(template.all_hosts().len(), 14);
    assert_eq!(template.hosts(Role::Redis), ["mgmt1", "mgmt2", "mgmt3"]);
    assert_eq!(template.hosts(Role::Admin), template.hosts(Role::Managers));

    let uncomment = |line: &str| match line.split_once('#') {
        Some((indent, rest))
            if indent.trim().is_empty() && (!rest.starts_with(' ') || rest.starts_with("  ")) =>
        {
            format!("{indent}{rest}\n")
        }
        _ => format!("{line}\n"),
    };
    let full = site(&TEMPLATE.lines().map(uncomment).collect::<String>());
    assert_eq!((full.policy.len(), full.hsm.len(), full.web.len()), (2, 1, 1));
}

#[test]
fn the_example_of_the_man_page_is_valid() {
    let page = include_str!("../../../../docs/reference/man/coordinatool-site.yaml.5");
    let examples = page.split_once(".SH EXAMPLES").unwrap().1.split(".nf\n").skip(1);
    let sites: Vec<_> = examples.map(|rest| site(rest.split_once(".fi\n").unwrap().0)).collect();
    assert_eq!(sites.len(), 2);
}

#[test]
fn an_error_names_the_line_and_the_key() {
    let ha = "hosts: {managers: m, oss: 'o[1-2]'}\n";
    let hsm = "hosts: {hsm: h, movers: m}\nmount: /mnt\n";
    for (text, line, key) in [
        ("mount: /mnt".to_owned(), 1, ""),
        ("hosts: {}".to_owned(), 1, "hosts"),
        ("hosts:\n  manager: a".to_owned(), 2, "hosts.manager"),
        ("hosts:\n  oss: oss[1-".to_owned(), 2, "hosts.oss"),
        ("hosts:\n  oss: 10.0.0.1".to_owned(), 2, "hosts.oss"),
        ("hosts:\n  oss: -oProxyCommand".to_owned(), 2, "hosts.oss"),
        ("hosts:\n  oss: o\n  managers: m[1-2]".to_owned(), 3, "hosts.managers"),
        ("hosts:\n  oss: o\n  managers: o".to_owned(), 3, "hosts.managers"),
        ("hosts:\n  mds: d\n  hsm: h[1-2]".to_owned(), 3, "hosts.hsm"),
        ("hosts:\n  hsm: h\n  redis: r[1-2]".to_owned(), 3, "hosts.redis"),
        ("hosts:\n  movers: m".to_owned(), 2, "hosts.movers"),
        ("hosts:\n  web: w".to_owned(), 2, "hosts.web"),
        ("hosts:\n  hsm: h".to_owned(), 2, "hosts.hsm"),
        ("hosts: {oss: o}\nmount: /mnt".to_owned(), 2, "mount"),
        ("hosts: {hsm: h}\nmount: mnt".to_owned(), 2, "mount"),
        (format!("{hsm}archive: archive"), 3, "archive"),
        (format!("{hsm}archive: /mnt/archive"), 3, "archive"),
        (format!("{hsm}archive: {{0: /a}}"), 3, "archive"),
        (format!("{hsm}archive: \"/a\\ntls off\"\nhsm: {{}}"), 3, "archive"),
        (format!("{hsm}archive: s3://id:secret@bucket"), 3, "archive"),
        (format!("{hsm}archive: /a\nhsm:\n  max_archiv: 4"), 5, "hsm.max_archiv"),
        (format!("{hsm}archive: /a\nhsm:\n  tls: off"), 5, "hsm"),
        (ha.to_owned(), 1, "hosts.managers"),
        (format!("{ha}fencing:\n- {{hosts: o1, agent: fence_x}}"), 3, "fencing"),
        (format!("{ha}fencing:\n- agent: fence_x\n  parameters: {{password: p}}"), 4, "fencing.parameters"),
        (format!("{ha}fencing:\n- agent: fence_x\n  secrets: {{password: ../p}}"), 4, "fencing.secrets"),
        (format!("{ha}fencing:\n- agent: fence_ipmilan\n  parameters: {{ip: o1-bmc}}"), 3, "fencing"),
        (format!("{ha}fencing: none\nha:\n  cluster: {{etcd: [e]}}"), 4, "ha.cluster"),
        // The services' own parsers find the remaining errors.
        (format!("{ha}fencing:\n- agent: fence_x\n  timeout: soon"), 4, "fencing"),
        (format!("{ha}fencing: none\nha:\n  cluster:\n    detection_time: soon"), 5, "ha"),
        ("hosts: {policy: p}\nmount: /m\npolicy:\n  changelog_user: cl1\n  rules: 7".to_owned(), 5, "policy"),
    ] {
        let mut found = errors(&text);
        found.dedup();
        assert_eq!(found, [(line, key.to_owned())], "{text}");
    }
}
