//! Stores the entries of `zpools` in a configuration.
//!
//! The fields of [`Config`] and of its parts are fixed by the stable Rust API, so no field can be added. A
//! pool is therefore a meta attribute of the resource that imports it. As in Pacemaker, a meta attribute is
//! for the manager: agents do not get it, and a change does not restart the resource. The engine and
//! the planner of jobs convert these attributes once, to [`Zpools`].

use std::collections::BTreeMap;

use super::pool::Zpool;
use crate::config::{Config, Resource};
use crate::protocol::ResourceSpec;

/// The name of the meta attribute. Its value is a [`Zpool`] in JSON.
pub const ZPOOL_ATTRIBUTE: &str = "CRM_meta_zpool";

/// The entries of `zpools` in a configuration, by name.
#[derive(Debug, Clone)]
pub struct Zpools(BTreeMap<String, Zpool>);

impl Zpools {
    pub fn of(config: &Config) -> Self {
        Self(config.zpools().map(|pool| (pool.name.clone(), pool)).collect())
    }

    pub fn get(&self, name: &str) -> Option<&Zpool> {
        self.0.get(name)
    }
}

impl Zpool {
    /// Marks `importer` as the resource of this pool.
    pub fn attach_to(&self, importer: &mut ResourceSpec) {
        importer.parameters.insert(ZPOOL_ATTRIBUTE.to_owned(), serde_json::json!(self).to_string());
    }
}

impl Resource {
    /// Returns the definition that agents get. It is [`Self::spec`] without the meta attribute that holds an
    /// entry of `zpools`.
    pub fn definition(&self) -> ResourceSpec {
        let mut definition = self.spec.clone();
        definition.parameters.remove(ZPOOL_ATTRIBUTE);
        definition
    }
}

impl Config {
    /// Returns the names of the `zpools` of all file systems. A pool's resource and its group have the same
    /// name.
    pub fn zpool_names(&self) -> impl Iterator<Item = &str> {
        let importers = self.resources.values().filter(|it| it.spec.parameters.contains_key(ZPOOL_ATTRIBUTE));
        importers.map(|importer| importer.spec.id.as_str())
    }

    /// Returns an entry of `zpools`.
    pub fn zpool(&self, name: &str) -> Option<Zpool> {
        let attribute = self.resources.get(name)?.spec.parameters.get(ZPOOL_ATTRIBUTE)?;
        serde_json::from_str(attribute).ok()
    }

    /// Returns the `zpools` of all file systems, sorted by name.
    pub fn zpools(&self) -> impl Iterator<Item = Zpool> {
        self.zpool_names().filter_map(|name| self.zpool(name))
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{Config, difference, load};

    fn site_with_disk(serial: &str) -> Config {
        let text = format!(
            "hosts: [{{hostname: a}}]
file_systems:
- name: fs
  nids: {{a: 10.0.0.1@tcp}}
  zpools:
  - {{name: tank, hosts: [a], vdevs: [{{type: stripe, disks: [{{serial: {serial}, device: /dev/sda}}]}}]}}
  targets:
  - {{name: MGT, device: tank/mgt, format: true}}
  - {{name: MDT0000, device: tank/mdt, format: true}}
  - {{name: OST0000, device: tank/ost, format: true}}
"
        );
        load(&text, "ha.yaml").unwrap().config
    }

    #[test]
    fn a_replaced_disk_changes_the_pool_but_not_its_resource() {
        let old = site_with_disk("old");
        let new = site_with_disk("new");

        assert_eq!(new.zpool("tank").unwrap().vdevs[0].disks[0].serial, "new");
        assert_eq!(old.resources["tank"].definition(), new.resources["tank"].definition());
        assert_eq!(new.resources["tank"].definition().parameters.keys().collect::<Vec<_>>(), ["pool"]);
        assert_eq!(difference(&old, &new).len(), 1);
    }
}
