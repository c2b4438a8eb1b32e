//! Checks the generated files with the services' own parsers, and reports the errors at their lines in the
//! site file.

use coordinatool_ha_model::config::{self as ha, Problem};
use coordinatool_policy_core::config::{self as policy, Accounts};

use super::configuration::{HA_FILE, ha_yaml, policy_yaml};
use crate::site::{Role, Site};

/// The engine's host may know users that this host does not, so every name is accepted.
struct AnyAccount;

impl Accounts for AnyAccount {
    fn uid(&self, _name: &str) -> Option<u32> {
        Some(1)
    }

    fn gid(&self, _name: &str) -> Option<u32> {
        Some(1)
    }
}

pub(super) fn problems(site: &Site, file: &str) -> Vec<Problem> {
    let at =
        |line, key: &str, message| Problem { line, key: key.to_owned(), ..Problem::of_file(file, message) };
    let mut problems = Vec::new();

    if site.uses(Role::Managers) {
        let yaml = ha_yaml(site);
        match ha::load(&yaml.text(), HA_FILE) {
            Ok(loaded) => {
                // The manager only warns of this, because it must load every file that it has ever loaded.
                for shared in ha::shared_fence_devices(&loaded.config) {
                    let levels = site.fencing.get(shared.second_host.as_str());
                    let line = levels.and_then(|levels| levels.first()).map_or(0, |level| level.place.line);
                    let hint = "use {host} in the device's address, or list the devices by host";
                    problems.push(at(line, "fencing", shared.to_string()).hint(hint));
                }
                for (line, _) in loaded.secrets {
                    let message = "the site file must contain no secret; name a file under `secrets`";
                    problems.push(at(yaml.source_line(line), "ha", message.to_owned()));
                }
            }
            Err(errors) => {
                for Problem { line, key, message, hint, .. } in errors {
                    let section = if key.starts_with("hosts") { "fencing" } else { "ha" };
                    problems.push(Problem { hint, ..at(yaml.source_line(line), section, message) });
                }
            }
        }
    }

    if site.uses(Role::Policy) {
        let yaml = policy_yaml(site);
        for error in policy::parse(&yaml.text(), &AnyAccount).err().unwrap_or_default() {
            problems.push(at(yaml.source_line(error.line), "policy", error.message));
        }
    }

    // An error in a fence device occurs once for each of its servers.
    problems.sort_by(|one, other| (one.line, &one.message).cmp(&(other.line, &other.message)));
    problems.dedup();
    problems
}
