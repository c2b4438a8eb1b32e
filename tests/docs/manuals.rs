//! Man pages say what is there.

use std::collections::BTreeSet;
use std::process::Command;

use coordinatool_ha_model::config::load;

use super::page::root;

fn text(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap()
}

#[test]
fn the_example_of_the_manual_loads() {
    let manual = text("docs/man/coordinatool-ha.yaml.5");
    let (_, example) = manual.split_once(".SH EXAMPLE\n.nf\n").unwrap();
    let (example, _) = example.split_once(".fi\n").unwrap();
    let loaded = load(&example.replace("\\-", "-"), "example").unwrap();
    assert_eq!(loaded.warnings, []);
    assert_eq!(loaded.config.groups.len(), 1);
}

#[test]
fn the_manual_of_the_agent_has_its_options() {
    let manual = text("docs/man/coordinatool-agent.8").replace("\\-", "-");
    let help = Command::new(env!("CARGO_BIN_EXE_coordinatool-agent")).arg("--help").output().unwrap();
    let help = String::from_utf8(help.stdout).unwrap();
    let options: BTreeSet<&str> = help
        .lines()
        .filter_map(|line| line.trim_start().strip_prefix('-'))
        .filter_map(|line| line.split_once("--").or(Some(("", line.strip_prefix('-')?))))
        .filter_map(|(_, option)| option.split(|c: char| c != '-' && !c.is_alphanumeric()).next())
        .collect();
    assert!(options.len() > 10, "{options:?}");
    for option in options {
        assert!(
            matches!(option, "help" | "version") || manual.contains(&format!("--{option}")),
            "--{option}"
        );
    }
}
