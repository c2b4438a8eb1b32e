//! Identifies the host on which a mock program runs, and resolves paths on that host.

use std::io;
use std::path::{Component, Path, PathBuf};

use crate::exit::{EX_SOFTWARE, Exit, Result};
use crate::pools::dataset_serial;
use crate::site::{STATE, Site};

/// The limit on symlinks followed in one path, as in Linux.
const MAX_LINKS: usize = 40;

/// A host of a site.
#[derive(Debug)]
pub struct Host {
    pub name: String,
    /// The host's root directory, `SITE/hosts/NAME`.
    pub root: PathBuf,
    /// The site's directory, `SITE`.
    pub directory: PathBuf,
}

impl Host {
    /// Finds the host from the `bin` directory in the program's path `called`, or else in `PATH`.
    pub fn of(called: &str) -> Result<Self> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let own = Path::new(called).parent().filter(|_| called.contains('/')).map(Path::to_owned);
        let host = own.into_iter().chain(std::env::split_paths(&path)).find_map(|bin| {
            let root = bin.canonicalize().ok()?.parent()?.to_owned();
            let name = root.file_name()?.to_str()?.to_owned();
            let directory = root.ancestors().nth(2)?.to_owned();
            directory.join(STATE).exists().then_some(Self { name, root, directory })
        });
        host.ok_or_else(|| {
            Exit::new(
                EX_SOFTWARE,
                format!("{called}: cannot determine the mock host; add SITE/hosts/HOST/bin to PATH"),
            )
        })
    }

    pub fn site(&self) -> io::Result<Site> {
        Site::open(&self.directory)
    }

    /// Resolves a path like `realpath`, within the host's root. Devices such as `/dev/sdb` are not treated as
    /// symlinks. Returns `None` if the file does not exist.
    pub fn resolve(&self, path: &str) -> Option<String> {
        let mut path = normalize(Path::new(path));
        for _ in 0..MAX_LINKS {
            let real = self.root.join(&path);
            match real.read_link() {
                Ok(link) if path.parent() != Some(Path::new("dev")) => {
                    path = normalize(&path.parent()?.join(link))
                }
                _ => return real.exists().then(|| format!("/{}", path.display())),
            }
        }
        None
    }

    /// Returns the serial of the disk that a device path refers to, or of a dataset in an imported pool.
    pub fn serial(&self, site: &Site, path: &str) -> Option<String> {
        if path.contains('/') && site.has_imported(&self.name, path) {
            let serial = dataset_serial(path);
            return site.disk_path(&serial).exists().then_some(serial);
        }
        site.hosts.get(&self.name)?.devices.get(self.resolve(path)?.strip_prefix("/dev/")?).cloned()
    }
}

/// Resolves `.` and `..` lexically and makes the path relative to the root.
fn normalize(path: &Path) -> PathBuf {
    let mut normalized = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => normalized.push(name),
            Component::ParentDir => drop(normalized.pop()),
            _ => {}
        }
    }
    normalized
}
