//! The copy of the sources in which mutations are built. The real sources and their build are never changed.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::{Pass, Sources};
use crate::process::{CommandExt, cargo, command};
use crate::{Result, workspace};

pub struct Tree {
    sources: PathBuf,
    target: PathBuf,
    pass: Pass,
}

impl Tree {
    pub fn open(pass: Pass) -> Result<Self> {
        let directory = workspace::target_directory().join("mutants");
        let tree = Self { sources: directory.join("tree"), target: directory.join("target"), pass };
        fs::create_dir_all(&tree.sources)?;
        if !tree.target.exists() {
            copy_compiled_dependencies(
                &workspace::target_directory().join("debug"),
                &tree.target.join("debug"),
            )?;
        }
        Ok(tree)
    }

    /// Builds the simulator with some files changed, and returns its path.
    pub fn build(&self, changed: &Sources) -> Result<PathBuf> {
        self.synchronize(changed)?;
        let mut build = cargo("build --quiet --package coordinatool-sim");
        build.current_dir(&self.sources).env("CARGO_TARGET_DIR", &self.target).env("CARGO_INCREMENTAL", "1");
        let mut directory = "debug";
        if self.pass == Pass::Search {
            // Less optimization than the profile's own, because there can be many builds.
            build.args([
                "--profile=sim",
                "--config=profile.sim.opt-level=1",
                "--config=profile.sim.codegen-units=256",
            ]);
            directory = "sim";
        }
        // Mutations leave code unused, so compiler output is shown only if the build fails.
        let output = build.output()?;
        if !output.status.success() {
            let messages = String::from_utf8_lossy(&output.stderr);
            return Err(
                format!("the sources in {} do not compile:\n{messages}", self.sources.display()).into()
            );
        }
        Ok(self.target.join(directory).join("coordinatool-sim"))
    }

    /// Updates the copy. Writes only the files that differ, because cargo uses modification times to decide
    /// which crates to compile.
    fn synchronize(&self, changed: &Sources) -> Result {
        let mut stale: BTreeSet<PathBuf> = workspace::files_below(&self.sources)?.into_iter().collect();
        for path in workspace::source_files()? {
            let content = match changed.get(&path) {
                Some(text) => text.clone().into_bytes(),
                None => fs::read(&path)?,
            };
            let copy = self.sources.join(&path);
            stale.remove(&copy);
            if !fs::read(&copy).is_ok_and(|existing| existing == content) {
                fs::create_dir_all(copy.parent().unwrap_or(&self.sources))?;
                fs::write(copy, content)?;
            }
        }
        for path in stale {
            fs::remove_file(path)?;
        }
        Ok(())
    }
}

/// Copies third-party libraries from an existing build, with their modification times, so that cargo can reuse them.
fn copy_compiled_dependencies(from: &Path, to: &Path) -> Result {
    if !from.join("deps").exists() {
        return Ok(());
    }
    let mut libraries = workspace::files_below(&from.join("deps"))?;
    libraries.retain(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.starts_with("lib") && !name.starts_with("libcoordinatool") && !name.ends_with(".o")
    });
    fs::create_dir_all(to.join("deps"))?;
    command("cp").arg("-a").args([from.join(".fingerprint"), from.join("build")]).arg(to).run()?;
    command("cp").arg("-a").args(libraries).arg(to.join("deps")).run()
}
