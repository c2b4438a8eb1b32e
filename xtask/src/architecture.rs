//! `cargo xtask architecture`: checks the dependency rules between the crates.

use std::collections::BTreeSet;

use crate::process::{CommandExt, cargo};
use crate::workspace::{self, Package};
use crate::{Result, build_rules};

const FACADE: &str = "coordinatool";
const PRELOAD: &str = "coordinatool-preload";
const MOVER: &str = "coordinatool-mover";
const ARCHIVE_PREFIX: &str = "coordinatool-archive";
const HA_PREFIX: &str = "coordinatool-ha-";
const HSM_PREFIX: &str = "coordinatool-hsm-";

/// Crates without I/O, clocks or threads. The simulators depend on that to be deterministic.
const PURE_CRATES: [&str; 14] = [
    "coordinatool-alert",
    "coordinatool-base",
    "coordinatool-config",
    "coordinatool-ha-api",
    "coordinatool-ha-core",
    "coordinatool-ha-model",
    "coordinatool-hsm-api",
    "coordinatool-hsm-core",
    "coordinatool-hsm-protocol",
    "coordinatool-observer-api",
    "coordinatool-web-api",
    "coordinatool-policy-api",
    "coordinatool-policy-core",
    "coordinatool-yaml",
];
/// This crate only defines Lustre's data formats, so pure crates may use it.
const LUSTRE_TYPES: &str = "lustreapi-sys";
/// The `clippy.toml` of each pure crate is a link to this file.
const PURE_CLIPPY_CONFIG: &str = "crates/clippy-pure.toml";

const ASYNC_RUNTIMES: [&str; 4] = ["async-std", "mio", "smol", "tokio"];
const SYSTEM_CALL_CRATES: [&str; 3] = ["nix", "rustix", "socket2"];

pub fn run() -> Result {
    let packages = workspace::packages()?;
    let members: Vec<&str> = packages.iter().map(|package| package.name.as_str()).collect();
    if let Some(name) =
        PURE_CRATES.iter().chain(&[FACADE, PRELOAD, MOVER]).find(|name| !members.contains(name))
    {
        return Err(format!("{} names {name}, which is not in the workspace", file!()).into());
    }

    let mut violations = Vec::new();
    let pure_config = workspace::read(PURE_CLIPPY_CONFIG)?;
    for package in &packages {
        violations.extend(dependency_violations(package, &linked_crates(&package.name)?, &members));
        if PURE_CRATES.contains(&package.name.as_str())
            && !workspace::read(package.directory.join("clippy.toml"))
                .is_ok_and(|config| config == pure_config)
        {
            violations.push(format!("{}: clippy.toml must be a link to {PURE_CLIPPY_CONFIG}", package.name));
        }
    }
    violations.extend(build_rules::violations(&packages)?);

    if !violations.is_empty() {
        return Err(format!("architecture rules are violated:\n  {}", violations.join("\n  ")).into());
    }
    println!("{} packages follow the architecture rules", packages.len());
    Ok(())
}

/// Returns the direct and indirect dependencies that a package has when it is built alone.
///
/// The graph of `cargo metadata` cannot be used for this, because it merges the features of all members.
fn linked_crates(package: &str) -> Result<BTreeSet<String>> {
    let tree = cargo("tree --all-features --edges normal --prefix none --package").arg(package).read()?;
    Ok(tree.lines().skip(1).filter_map(|line| line.split(' ').next()).map(str::to_owned).collect())
}

fn dependency_violations(package: &Package, linked: &BTreeSet<String>, members: &[&str]) -> Vec<String> {
    let name = package.name.as_str();
    let used: BTreeSet<&String> = linked.iter().chain(&package.dependencies).collect();
    let in_product = used.into_iter().filter_map(|other| Some((other, product_rule(name, other, members)?)));
    let in_tests =
        package.dev_dependencies.iter().filter_map(|other| Some((other, separation_rule(name, other)?)));
    in_product.chain(in_tests).map(|(other, rule)| format!("{name} depends on {other}: {rule}")).collect()
}

/// Returns the rule that forbids this dependency in shipped code, if there is one.
fn product_rule(package: &str, dependency: &str, members: &[&str]) -> Option<&'static str> {
    if dependency == FACADE {
        return Some("only the root package's binaries and tests may use the facade");
    }
    if PURE_CRATES.contains(&package) {
        if ASYNC_RUNTIMES.contains(&dependency) || SYSTEM_CALL_CRATES.contains(&dependency) {
            return Some("a pure crate must not perform I/O");
        }
        if members.contains(&dependency) && !PURE_CRATES.contains(&dependency) && dependency != LUSTRE_TYPES {
            return Some("a pure crate may only use other pure crates of the workspace");
        }
    }
    if package == PRELOAD && (ASYNC_RUNTIMES.contains(&dependency) || dependency == "coordinatool-hsm-core") {
        return Some(
            "the preload library runs inside copytools and must contain no async runtime and no coordinator",
        );
    }
    if package == MOVER && (dependency == "coordinatool-hsm-daemon" || dependency.starts_with(HA_PREFIX)) {
        return Some("the mover talks to daemons only through the mover protocol");
    }
    if package.starts_with(ARCHIVE_PREFIX)
        && (dependency == "coordinatool-lustre" || dependency.starts_with(HSM_PREFIX))
    {
        return Some("the archive libraries must work without Lustre and without a coordinator");
    }
    separation_rule(package, dependency)
}

/// Returns the rule that separates HA from HSM crates, if this dependency violates it. The rule also applies
/// to tests.
fn separation_rule(package: &str, dependency: &str) -> Option<&'static str> {
    let crosses = |from, to| package.starts_with(from) && dependency.starts_with(to);
    (crosses(HA_PREFIX, HSM_PREFIX) || crosses(HSM_PREFIX, HA_PREFIX))
        .then_some("HA and HSM crates communicate only through their APIs")
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBERS: [&str; 4] = [FACADE, "coordinatool-base", "coordinatool-system", LUSTRE_TYPES];

    fn violations(name: &str, linked: &[&str], dev_dependencies: &[&str]) -> Vec<String> {
        let package = Package {
            name: name.to_owned(),
            directory: "unused".into(),
            features: Vec::new(),
            dependencies: Vec::new(),
            optional_tests: Vec::new(),
            dev_dependencies: dev_dependencies.iter().map(ToString::to_string).collect(),
        };
        dependency_violations(&package, &linked.iter().map(ToString::to_string).collect(), &MEMBERS)
    }

    #[test]
    fn each_forbidden_dependency_is_reported() {
        for (package, dependency) in [
            ("coordinatool-ha-manager", "coordinatool-hsm-protocol"),
            ("coordinatool-hsm-daemon", "coordinatool-ha-model"),
            ("coordinatool-ha-core", "tokio"),
            ("coordinatool-base", "rustix"),
            ("coordinatool-hsm-core", "coordinatool-system"),
            ("coordinatool-web", FACADE),
            (PRELOAD, "tokio"),
            (MOVER, "coordinatool-hsm-daemon"),
            ("coordinatool-archive-s3", "coordinatool-lustre"),
            (PRELOAD, "coordinatool-hsm-core"),
        ] {
            let found = violations(package, &[dependency], &[]);
            assert_eq!(found.len(), 1, "{package} -> {dependency}: {found:?}");
        }
    }

    #[test]
    fn permitted_dependencies_are_not_reported() {
        assert!(
            violations("coordinatool-hsm-core", &["coordinatool-base", LUSTRE_TYPES, "serde"], &[])
                .is_empty()
        );
        assert!(violations("coordinatool-ha-manager", &["tokio", "coordinatool-system"], &[]).is_empty());
    }

    #[test]
    fn tests_may_use_the_facade_but_not_the_other_half() {
        assert!(violations("coordinatool-ha-core", &[], &[FACADE, "rustix"]).is_empty());
        assert_eq!(violations("coordinatool-ha-core", &[], &["coordinatool-hsm-core"]).len(), 1);
    }
}
