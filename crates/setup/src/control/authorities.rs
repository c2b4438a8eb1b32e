//! The site's certificate authorities, and the stages of their replacement.
//!
//! The directory `ca` has the authority that signs, which `ctool cert` uses too. Its subdirectory `etcd` has
//! the one for etcd. During a replacement, `ca.new` or `ca.old` exists next to it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use coordinatool_base::error::{Context, Result};
use coordinatool_system::atomic_file::open_parent;
use coordinatool_tls::mover::files;
use coordinatool_tls::pki::{Authority, Identity};

use crate::bundle::digest;
use crate::plan::{Signer, Trusted};

const CURRENT: &str = "ca";
const NEW: &str = "ca.new";
const OLD: &str = "ca.old";
/// The last authority that was replaced. No host trusts it.
const REPLACED: &str = "ca.replaced";
/// New authorities stay here until the administrator has confirmed the changes.
const DRAFTS: &str = "ca.drafts";
const SIGNERS: [Signer; 2] = [Signer::Site, Signer::Etcd];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The hosts trust only the authority that signs.
    Single,
    /// The hosts also trust the new authority.
    TrustsNew,
    /// The new authority signs, and the hosts still trust the old one.
    TrustsOld,
}

/// An authority that can sign.
pub(super) struct Issuer {
    pub authority: Authority,
    /// The digest of its certificate.
    pub id: String,
}

pub(super) struct Authorities {
    /// The directory of the site file.
    parent: PathBuf,
    stage: Stage,
    /// The real directory of each authority that is only a draft, with the draft's directory.
    drafts: Vec<(PathBuf, PathBuf)>,
}

impl Authorities {
    /// The caller must hold the lock of the site.
    pub(super) fn open(parent: &Path) -> Result<Self> {
        let has = |name: &str| parent.join(name).join("ca.crt").exists();
        // A process that was killed between the two renames of `advance` has left no current authority.
        if has(NEW) && has(OLD) && !has(CURRENT) {
            rename(&parent.join(NEW), &parent.join(CURRENT))?;
        }
        delete(&parent.join(DRAFTS))?;

        let stage = if has(NEW) {
            Stage::TrustsNew
        } else if has(OLD) {
            Stage::TrustsOld
        } else {
            Stage::Single
        };
        Ok(Self { parent: parent.to_owned(), stage, drafts: Vec::new() })
    }

    pub(super) fn stage(&self) -> Stage {
        self.stage
    }

    /// Returns the path of a current authority's certificate if that file is missing.
    pub(super) fn missing(&self) -> Option<PathBuf> {
        let certificates =
            SIGNERS.map(|signer| Authority::paths(&self.directory(CURRENT, signer)).certificate);
        certificates.into_iter().find(|path| !path.exists())
    }

    /// Drafts the authorities that the stage needs and that do not exist. Their names start with `name`.
    pub(super) fn draft_missing(&mut self, name: &str) -> Result {
        let newest = if self.stage == Stage::TrustsNew { NEW } else { CURRENT };
        for signer in SIGNERS {
            let directory = self.directory(newest, signer);
            if Authority::paths(&directory).certificate.exists() {
                continue;
            }
            let draft = self.parent.join(DRAFTS).join(self.drafts.len().to_string());
            Authority::create(
                &draft,
                &if signer == Signer::Etcd { format!("{name} etcd") } else { name.to_owned() },
            )?;
            self.drafts.push((directory, draft));
        }
        Ok(())
    }

    /// Moves the drafts to their places.
    pub(super) fn commit(&mut self) -> Result {
        for (directory, draft) in std::mem::take(&mut self.drafts) {
            rename(&draft, &directory)?;
        }
        Ok(())
    }

    /// Takes the next step of a replacement. The first one only drafts the new authorities; the others take
    /// effect at once.
    pub(super) fn advance(&mut self, name: &str) -> Result {
        let [current, new, old, replaced] = [CURRENT, NEW, OLD, REPLACED].map(|name| self.parent.join(name));
        self.commit()?;
        match self.stage {
            Stage::Single => {
                self.stage = Stage::TrustsNew;
                self.draft_missing(name)?;
            }
            Stage::TrustsNew => {
                rename(&current, &old)?;
                rename(&new, &current)?;
                self.stage = Stage::TrustsOld;
            }
            Stage::TrustsOld => {
                delete(&replaced)?;
                rename(&old, &replaced)?;
                self.stage = Stage::Single;
            }
        }
        Ok(())
    }

    pub(super) fn issuer(&self, signer: Signer) -> Result<Issuer> {
        let directory = self.directory(CURRENT, signer);
        Ok(Issuer { authority: Authority::open(&directory)?, id: id_of(&directory)? })
    }

    /// The older authority always comes first. The text then stays the same when the new one begins to sign,
    /// which saves a restart of etcd.
    pub(super) fn trusted(&self) -> Result<BTreeMap<Signer, Trusted>> {
        let mut all: BTreeMap<Signer, Trusted> = BTreeMap::new();
        for signer in SIGNERS {
            let trusted = all.entry(signer).or_default();
            for name in self.trusted_names() {
                let paths = Authority::paths(&self.directory(name, signer));
                trusted.certificates += &files::read(&paths.certificate)?;
                let expires = Identity::load(&paths)?.expires().unwrap_or(UNIX_EPOCH);
                trusted.expires = expires.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
            }
        }
        Ok(all)
    }

    /// Returns the [`Issuer::id`] of each authority that the hosts trust for coordinatool's own connections.
    pub(super) fn trusted_ids(&self) -> Result<Vec<String>> {
        self.trusted_names().iter().map(|name| id_of(&self.directory(name, Signer::Site))).collect()
    }

    fn trusted_names(&self) -> &'static [&'static str] {
        match self.stage {
            Stage::Single => &[CURRENT],
            Stage::TrustsNew => &[CURRENT, NEW],
            Stage::TrustsOld => &[OLD, CURRENT],
        }
    }

    /// Returns the names of the certificates that `ctool cert issue` has made with the outgoing authority.
    pub(super) fn issued_by_hand(&self) -> Result<Vec<String>> {
        let directory =
            self.directory(if self.stage == Stage::TrustsOld { OLD } else { CURRENT }, Signer::Site);
        let paths = coordinatool_system::files::entries(&directory);
        let paths = paths.with_context(|| format!("cannot list {}", directory.display()))?;
        let names = paths.iter().filter_map(|path| path.file_name()?.to_str()?.strip_suffix(".crt"));
        let mut names: Vec<String> = names.filter(|name| *name != "ca").map(str::to_owned).collect();
        names.sort();
        Ok(names)
    }

    /// Returns where an authority is now, which may be among the drafts.
    fn directory(&self, name: &str, signer: Signer) -> PathBuf {
        let mut directory = self.parent.join(name);
        if signer == Signer::Etcd {
            directory.push("etcd");
        }
        self.drafts.iter().find(|(real, _)| *real == directory).map_or(directory, |(_, draft)| draft.clone())
    }
}

impl Drop for Authorities {
    fn drop(&mut self) {
        // Ignore an error. The next `open` tries again to delete the drafts, and reports a failure.
        let _ = delete(&self.parent.join(DRAFTS));
    }
}

fn id_of(directory: &Path) -> Result<String> {
    Ok(digest(&files::read(&Authority::paths(directory).certificate)?))
}

fn rename(from: &Path, to: &Path) -> Result {
    let renamed = fs::rename(from, to).and_then(|()| open_parent(to)?.sync_all());
    renamed.with_context(|| format!("cannot rename {} to {}", from.display(), to.display()))
}

fn delete(directory: &Path) -> Result {
    if !directory.exists() {
        return Ok(());
    }
    fs::remove_dir_all(directory).with_context(|| format!("cannot delete {}", directory.display()))
}
