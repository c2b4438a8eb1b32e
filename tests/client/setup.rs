//! Tests the files that `ctool setup` generates with the programs' own parsers. `tests/site` installs them.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::Parser;
use coordinatool_cli::args;
use coordinatool_cli::settings::{Settings, SettingsSource};
use coordinatool_hsm_daemon::{config as daemon, options as daemon_options};
use coordinatool_policy_core::config as policy;
use coordinatool_tls::pki::{Identity, Paths, Role};
use serde_json::Value;
use tempfile::{TempDir, tempdir};

use crate::ha_support::{RunResult, program, run, script};

const PASSWORD: &str = "password-of-the-BMCs";

struct Site(TempDir);

impl Site {
    /// Returns the site of `ctool setup init`, or the one that `text` describes.
    fn new(text: Option<&str>) -> Self {
        let site = Self(tempdir().unwrap());
        assert_eq!(site.setup(&["init"]).code, Some(0));
        fs::write(site.path("site-secrets/bmc-password"), PASSWORD).unwrap();
        if let Some(text) = text {
            fs::write(site.path("site.yaml"), text).unwrap();
        }
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn setup(&self, arguments: &[&str]) -> RunResult {
        let mut command = program("ctool");
        command.current_dir(self.0.path()).arg("setup").args(arguments).args(["--file", "site.yaml"]);
        run(command)
    }

    /// Returns the content of each file, by host and path.
    fn bundles(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        let ran = self.setup(&["bundle", "bundles"]);
        assert_eq!(ran.code, Some(0), "{ran:?}");

        let mut bundles = BTreeMap::new();
        for host in fs::read_to_string(self.path("bundles/order")).unwrap().lines() {
            let path = self.path(&format!("bundles/{host}.bundle"));
            assert_eq!(path.metadata().unwrap().mode() & 0o077, 0);
            let bundle: Value = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
            let text = |file: &Value, field: &str| file[field].as_str().unwrap().to_owned();
            let files = bundle["files"].as_array().unwrap().iter();
            bundles.insert(
                host.to_owned(),
                files.map(|file| (text(file, "path"), text(file, "content"))).collect(),
            );
        }
        bundles
    }
}

/// A host whose only file is `coordinatool.conf`.
struct Configuration<'a>(&'a str);

impl daemon::Sources for Configuration<'_> {
    fn env(&self, _name: &str) -> Option<OsString> {
        None
    }

    fn file(&self, _path: &Path) -> io::Result<Vec<u8>> {
        Ok(self.0.into())
    }
}

impl SettingsSource for Configuration<'_> {
    fn variable(&self, _name: &str) -> Option<OsString> {
        None
    }

    fn file(&self, _path: &str) -> io::Result<Vec<u8>> {
        Ok(self.0.into())
    }
}

fn parse_hsm_configuration(text: &str, is_for_daemon: bool) {
    let Ok(args::Command::Run(options)) = args::parse(Vec::new()) else { panic!("no default options") };
    let mut warnings = Vec::new();
    Settings::resolve(&options, &Configuration(text), &mut warnings).unwrap();
    assert_eq!(warnings, []);

    if is_for_daemon {
        let daemon_options::Command::Run(options) = daemon_options::parse(["coordinatool", "/mnt/lustre"])
        else {
            panic!("no default options");
        };
        let notes = daemon::load(&options, &Configuration(text)).unwrap().notes;
        assert!(!notes.iter().any(|note| matches!(note, daemon::Note::Warn(_))), "{notes:?}");
    }
}

/// Parses the options in a file of `/etc/sysconfig`.
fn parse_options<P: Parser>(text: &str) {
    let options = text.split('"').nth(1).unwrap();
    P::try_parse_from(["program"].into_iter().chain(options.split(' '))).unwrap();
}

/// Returns the name of the file if it is a configuration file.
fn parse<'a>(path: &'a str, text: &str, is_daemon_host: bool) -> Option<&'a str> {
    let name = path.rsplit('/').next().unwrap();
    match name {
        "coordinatool.conf" => parse_hsm_configuration(text, is_daemon_host),
        "mover.conf" => parse_hsm_configuration(text, false),
        "ha.yaml" => drop(coordinatool_ha_model::config::load(text, path).unwrap()),
        "policy.yaml" => drop(policy::parse(text, &policy::NoAccounts).unwrap()),
        "web.conf" => {
            drop(coordinatool_web::config::Config::parse(Path::new(path), text.as_bytes()).unwrap())
        }
        "coordinatool-agent" => parse_options::<coordinatool_ha_agent::options::Options>(text),
        "coordinatool-ha" => parse_options::<coordinatool_ha_manager::options::Options>(text),
        "coordinatool-observer" => parse_options::<coordinatool_observer::options::Options>(text),
        _ => return None,
    }
    Some(name)
}

#[test]
fn the_programs_accept_the_generated_files() {
    let one_host = "hosts: {hsm: a, movers: a, policy: a, web: a, mds: b}\nmount: /m\n\
                    archive: {2: [/a, /b]}\n\
                    policy: {changelog_user: {0: cl1, 1: cl3}, exclude: ['name == \"a: #b\"']}\n\
                    hsm: {archive_id: [2, 3]}\nweb: {reverse_dns: yes}";
    let purge = "hosts: {policy: a}\nmount: /m\npolicy: {changelog_user: none}";
    let one_manager = "hosts: {managers: a.example.org, oss: 'b[01-02].example.org'}\nfencing: none";

    let mut parsed = BTreeSet::new();
    for text in [None, Some(one_host), Some(purge), Some(one_manager)] {
        for files in Site::new(text).bundles().values() {
            let is_daemon_host = files.contains_key("/etc/coordinatool/tls/daemon.crt");
            for (path, content) in files {
                parsed.extend(parse(path, content, is_daemon_host).map(str::to_owned));

                // Each file that a configuration names is in the same bundle.
                for named in content.split([' ', '"', '\n']).filter(|word| word.starts_with("/etc/")) {
                    assert!(files.contains_key(named) || path.ends_with(".json"), "{path} names {named}");
                }
            }
        }
    }
    assert_eq!(parsed.len(), 8, "{parsed:?}");
}

#[test]
fn each_certificate_has_the_name_of_its_host_and_the_role_of_its_service() {
    let site = Site::new(None);
    let bundles = site.bundles();
    let mut keys = BTreeSet::new();
    for (host, files) in &bundles {
        for (path, key) in files.iter().filter(|(path, _)| path.ends_with(".key")) {
            assert!(keys.insert(key), "{host} shares {path}");
            let installed = Paths::beside(&Path::new(path).with_extension("crt"));
            let copy = Paths::in_directory(site.0.path(), "copy");
            for (from, to) in [
                (&installed.authority, &copy.authority),
                (&installed.certificate, &copy.certificate),
                (&installed.key, &copy.key),
            ] {
                coordinatool_system::atomic_file::replace(
                    to,
                    files[from.to_str().unwrap()].as_bytes(),
                    0o600,
                )
                .unwrap();
            }

            let identity = Identity::load(&copy).unwrap();
            let role = match installed.key.file_stem().unwrap().to_str().unwrap() {
                "etcd" | "redis" | "https" => None,
                "api" | "daemon" | "policy" => Some(Role::Server),
                "client" => Some(Role::Admin),
                name => Some(name.parse().unwrap()),
            };
            assert_eq!((Vec::from_iter(&identity.peer().names), identity.peer().role), (vec![host], role));
        }
    }

    let inventory: Vec<Value> =
        serde_json::from_str(&bundles["mgmt2"]["/etc/coordinatool/certificates.json"]).unwrap();
    assert_eq!(inventory.len(), keys.len() + 2, "all certificates and both authorities");
    assert!(site.bundles() == bundles, "a second run changes nothing");
}

#[test]
fn no_key_is_stored_unless_every_host_can_be_configured() {
    let site = Site::new(Some("hosts: {oss: 'simulated-oss[1-2]'}"));
    let ssh = script(site.0.path(), "ssh", "echo 'No route to host' >&2; exit 255");
    let ran = site.setup(&["apply", "-y", "--ssh-command", ssh.to_str().unwrap()]);
    assert_eq!(ran.code, Some(1));
    assert!(ran.err.contains("simulated-oss[1-2]") && ran.err.contains("--skip"), "{ran:?}");
    assert!(!site.path("ca").exists());
}

#[test]
fn init_keeps_a_site_file_and_a_missing_password_is_an_error() {
    let site = Site::new(None);
    assert_eq!(site.setup(&["init"]).code, Some(1));

    fs::remove_file(site.path("site-secrets/bmc-password")).unwrap();
    let ran = site.setup(&["bundle", "bundles"]);
    assert!(ran.code == Some(1) && ran.err.contains("site-secrets/bmc-password"), "{ran:?}");
}
