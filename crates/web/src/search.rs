//! Finds the objects of the site that match the text in the search box.

use std::str::FromStr;

use coordinatool_hsm_api::FidText;
use coordinatool_system::program::RunError;

use crate::activity::Actor;
use crate::auth::Role;
use crate::natural_order::NaturalKey;
use crate::site::Site;
use crate::url::Url;

/// The reason why the FID of a searched file is unknown.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LookupError {
    #[error("{0}")]
    InvalidFid(<FidText as FromStr>::Err),
    #[error("searching by path requires the role {0}")]
    Forbidden(Role),
    #[error("too many lookups are running")]
    Busy,
    #[error("cannot run lfs on the web UI's host: {0}")]
    CannotRun(#[source] RunError),
    #[error("lfs failed on the web UI's host ({stderr})")]
    Failed { stderr: String },
}

#[derive(Debug)]
pub(crate) struct Hit {
    pub kind: &'static str,
    pub name: String,
    /// Other names by which the object is found, such as its NIDs or its device.
    pub aliases: Vec<String>,
    pub page: Url,
}

impl Hit {
    fn names(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.name).chain(&self.aliases)
    }

    pub(crate) fn is_exact(&self, query: &str) -> bool {
        self.names().any(|name| name.eq_ignore_ascii_case(query))
    }
}

/// Returns the objects whose names contain all words of the query, ignoring case. Exact matches come first.
pub(crate) fn by_name(site: &Site, actors: impl IntoIterator<Item = Actor>, query: &str) -> Vec<Hit> {
    let mut words: Vec<_> = query.split_whitespace().map(str::to_lowercase).collect();
    words.sort_unstable();
    words.dedup();
    if words.is_empty() {
        return Vec::new();
    }
    let matches =
        |hit: &Hit| words.iter().all(|word| hit.names().any(|name| name.to_lowercase().contains(word)));
    let actors = actors.into_iter().map(|actor| Hit {
        kind: actor.kind.title(),
        aliases: site.names.get(&actor).into_iter().collect(),
        page: actor.page(),
        name: actor.id,
    });
    let mut hits: Vec<_> = objects(site).chain(actors).filter(matches).collect();
    hits.sort_by_cached_key(|hit| (!hit.is_exact(query), NaturalKey::of(&hit.name)));
    hits
}

fn objects(site: &Site) -> impl Iterator<Item = Hit> {
    let hit = |kind, path, name: &str, aliases| Hit {
        kind,
        name: name.to_owned(),
        aliases,
        page: Url::of(path, name),
    };
    let file_systems =
        site.file_systems().into_keys().map(move |name| hit("File system", "/fs", name, Vec::new()));
    let servers = site.servers.iter().map(move |(name, server)| {
        let nids = server.network.interfaces.iter().map(|interface| interface.nid.clone());
        hit("Server", "/server", name, nids.filter(|nid| nid != "0@lo").collect())
    });
    let targets = site.targets.iter().map(move |(name, target)| {
        let paths = target.facts.device.iter().chain(&target.facts.mounted_on);
        hit("Target", "/target", name, paths.cloned().collect())
    });
    file_systems.chain(servers).chain(targets)
}

/// Returns the HSM status page of a FID in each file system, because a FID does not identify its file system.
pub(crate) fn by_fid(site: &Site, fid: FidText) -> impl Iterator<Item = Hit> {
    site.hsm().map(move |(_, status)| Hit {
        kind: "HSM status of a file",
        name: format!("{fid} in {}", status.fsname),
        aliases: Vec::new(),
        page: Url::of("/requests", &status.fsname).with("fid", fid),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::site::tests::receive_targets;

    #[test]
    fn objects_are_found_by_parts_of_any_name() {
        let mut site = Site::default();
        receive_targets(&mut site, "oss10", 1, 1, json!([{"name": "home-OST000a", "device": "/dev/sdq"}]));
        receive_targets(&mut site, "oss2", 1, 1, json!([{"name": "athome-OST0001"}]));
        for (query, wanted) in [
            ("OSS", "oss2 oss10"),
            ("home", "home athome athome-OST0001 home-OST000a"),
            ("000A home", "home-OST000a"),
            ("/dev/sdq", "home-OST000a"),
            ("oss3", ""),
            (" ", ""),
        ] {
            let names: Vec<_> = by_name(&site, [], query).into_iter().map(|hit| hit.name).collect();
            assert_eq!(names.join(" "), wanted, "{query}");
        }
    }
}
