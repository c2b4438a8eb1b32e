//! Checks the man pages against the programs, and regenerates their generated sections.
//!
//! A generated section lies between the comment lines `BEGIN GENERATED: NAME` and `END GENERATED`.
//! `cargo xtask man` rewrites these sections from the programs' clap definitions.

use std::fs;

use clap::CommandFactory;
use coordinatool_cli::router::Program;
use coordinatool_cli::{aliases, tree};
use coordinatool_ha_model::config::load;

use super::page::root;
use super::roff;

const DIRECTORY: &str = "docs/reference/man";
const BEGIN: &str = ".\\\" BEGIN GENERATED: ";
const END: &str = ".\\\" END GENERATED\n";

/// If this environment variable is set, outdated pages are rewritten instead of failing the test.
const UPDATE_VARIABLE: &str = "COORDINATOOL_UPDATE_MAN";

fn read_page(name: &str) -> String {
    fs::read_to_string(root().join(DIRECTORY).join(name)).unwrap()
}

fn definition(program: &str) -> clap::Command {
    match program {
        "ctool" => tree::command(Program::Ctool),
        "halo" => coordinatool_cli_ha::options::halo::Options::command(),
        "coordinatool" => coordinatool_hsm_daemon::options::Options::command(),
        "ha-manager" => coordinatool_ha_manager::options::Options::command(),
        "coordinatool-agent" => coordinatool_ha_agent::options::Options::command(),
        "coordinatool-mover" => coordinatool_mover::options::Options::command(),
        "coordinatool-observer" => coordinatool_observer::options::Options::command(),
        "coordinatool-policy" => coordinatool_policy::options::Options::command(),
        "coordinatool-web" => coordinatool_web::Options::command(),
        _ => panic!("a generated section names the unknown program {program}"),
    }
}

fn generate(section: &str) -> String {
    match section.split_once(' ') {
        Some(("options", program)) => roff::options(&definition(program)),
        Some(("commands", program)) => roff::commands(&definition(program)),
        None if section == "aliases" => alias_list(),
        _ => panic!("unknown generated section `{section}`"),
    }
}

fn alias_list() -> String {
    let mut entries = aliases::hsm_verbs();
    let tree = definition("ctool");
    for alias in tree.find_subcommand("ha").unwrap().get_subcommands().filter(|verb| verb.is_hide_set()) {
        let name = alias.get_name();
        let short_form = if aliases::HA_VERBS.contains(&name) { format!(", {name}") } else { String::new() };
        entries.push((format!("ha {name}{short_form}"), alias.get_about().unwrap().to_string()));
    }
    let entry = |(name, about): &(String, String)| {
        format!(".TP\n.B {}\n{}.\n", roff::escape(name), roff::escape(about))
    };
    entries.iter().map(entry).collect()
}

/// Returns `page` with all its generated sections up to date.
fn regenerate(page: &str) -> String {
    let mut parts = page.split(BEGIN);
    let mut out = parts.next().unwrap().to_owned();
    for part in parts {
        let (section, rest) = part.split_once('\n').unwrap();
        let (_, after) = rest.split_once(END).expect("a generated section lacks its end marker");
        out += &format!("{BEGIN}{section}\n{}{END}{after}", generate(section));
    }
    out
}

#[test]
fn generated_sections_are_up_to_date() {
    let mut outdated = Vec::new();
    for entry in fs::read_dir(root().join(DIRECTORY)).unwrap() {
        let path = entry.unwrap().path();
        let committed = fs::read_to_string(&path).unwrap();
        let current = regenerate(&committed);
        if current != committed && std::env::var_os(UPDATE_VARIABLE).is_some() {
            fs::write(&path, current).unwrap();
        } else if current != committed {
            outdated.push(path);
        }
    }
    assert!(outdated.is_empty(), "run `cargo xtask man` to update {outdated:?}");
}

/// These options have no clap definition, because they are parsed like `getopt_long` does.
#[test]
fn the_c_compatible_options_are_documented() {
    let page = read_page("coordinatool-client.1").replace("\\-", "-");
    for (long, ..) in coordinatool_cli::args::long_options() {
        assert!(page.contains(&format!("--{long}")), "--{long}");
    }
}

#[test]
fn the_ha_configuration_example_loads() {
    let page = read_page("coordinatool-ha.yaml.5");
    let (_, example) = page.split_once(".SH EXAMPLE\n.nf\n").unwrap();
    let (example, _) = example.split_once(".fi\n").unwrap();
    let loaded = load(&example.replace("\\-", "-"), "example").unwrap();
    assert_eq!(loaded.warnings, []);
    assert_eq!(loaded.config.groups.len(), 1);
}
