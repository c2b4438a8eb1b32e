//! The host on which a program runs, and its paths.

use std::io;
use std::path::{Component, Path, PathBuf};

use crate::exit::{Exit, Result};
use crate::site::{STATE, Site};

/// As in Linux.
const MAX_LINKS: usize = 40;

/// A host of a site.
#[derive(Debug)]
pub struct Host {
    pub name: String,
    /// `SITE/hosts/NAME`.
    pub root: PathBuf,
    /// `SITE`.
    pub directory: PathBuf,
}

impl Host {
    /// That in whose `bin` the program was found.
    pub fn of(called: &str) -> Result<Self> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let own = Path::new(called).parent().filter(|_| called.contains('/')).map(Path::to_owned);
        let host = own.into_iter().chain(std::env::split_paths(&path)).find_map(|bin| {
            let root = bin.canonicalize().ok()?.parent()?.to_owned();
            let name = root.file_name()?.to_str()?.to_owned();
            let directory = root.ancestors().nth(2)?.to_owned();
            directory.join(STATE).exists().then_some(Self { name, root, directory })
        });
        host.ok_or_else(|| Exit::new(70, format!("{called}: no SITE/hosts/HOST/bin is in PATH")))
    }

    pub fn site(&self) -> io::Result<Site> {
        Site::open(&self.directory)
    }

    /// `realpath` below its root, where `/dev/sdb` is no link. `None` if there is no such file.
    pub fn resolve(&self, path: &str) -> Option<String> {
        let mut path = tidy(Path::new(path));
        for _ in 0..MAX_LINKS {
            let real = self.root.join(&path);
            match real.read_link() {
                Ok(link) if path.parent() != Some(Path::new("dev")) => {
                    path = tidy(&path.parent()?.join(link))
                }
                _ => return real.exists().then(|| format!("/{}", path.display())),
            }
        }
        None
    }

    /// That of the disk to which a path leads.
    pub fn serial(&self, site: &Site, path: &str) -> Option<String> {
        site.hosts.get(&self.name)?.devices.get(self.resolve(path)?.strip_prefix("/dev/")?).cloned()
    }
}

/// Without `.` and `..`, and relative to the root.
fn tidy(path: &Path) -> PathBuf {
    let mut tidy = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => tidy.push(name),
            Component::ParentDir => drop(tidy.pop()),
            _ => {}
        }
    }
    tidy
}
