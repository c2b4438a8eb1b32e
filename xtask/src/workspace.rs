//! The workspace's directories, files and packages. Relative paths start at its root, the current directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::Result;
use crate::process::{CommandExt, cargo, command};

/// Returns the root of the workspace. Prefers the path that `cargo run` passes, because the compiled-in path
/// is stale in a copied build directory.
pub fn root() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    let mut root = PathBuf::from(package);
    root.pop();
    root
}

/// Returns the absolute path of cargo's build directory.
pub fn target_directory() -> PathBuf {
    root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// Returns the command that builds all programs and libraries in the same way as for the tests.
pub fn build_command() -> Command {
    // Always the whole workspace: a smaller selection enables other features, and compiles most crates again.
    cargo("build --workspace --lib --bins --examples")
}

/// Creates an empty subdirectory of the build directory.
pub fn empty_directory(name: &str) -> Result<PathBuf> {
    let directory = target_directory().join(name);
    if directory.exists() {
        fs::remove_dir_all(&directory)?;
    }
    fs::create_dir_all(&directory)?;
    Ok(directory)
}

/// Reads a file, replacing bytes that are not UTF-8.
pub fn read(path: impl AsRef<Path>) -> Result<String> {
    let path = path.as_ref();
    let bytes = fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the files that git does not ignore, including untracked ones.
pub fn source_files() -> Result<Vec<PathBuf>> {
    let list =
        command("git").args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]).read()?;
    Ok(list.split('\0').map(PathBuf::from).filter(|path| path.is_file()).collect())
}

/// Returns the files in a directory and its subdirectories, sorted.
pub fn files_below(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in
        fs::read_dir(directory).map_err(|error| format!("cannot list {}: {error}", directory.display()))?
    {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(files_below(&path)?);
        } else {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// A member of the workspace, as `cargo metadata` describes it.
pub struct Package {
    pub name: String,
    pub directory: PathBuf,
    pub features: Vec<String>,
    /// Direct dependencies of the library, the binaries and the build script, including optional ones.
    pub dependencies: Vec<String>,
    pub dev_dependencies: Vec<String>,
    /// The integration test programs that `cargo test` runs only if they are named.
    pub optional_tests: Vec<String>,
}

pub fn packages() -> Result<Vec<Package>> {
    let metadata: Value = serde_json::from_str(&cargo("metadata --format-version 1 --no-deps").read()?)?;
    let packages = metadata["packages"].as_array().ok_or("cargo metadata lists no packages")?;
    packages
        .iter()
        .map(|json| parse_package(json).ok_or("unexpected output of cargo metadata".into()))
        .collect()
}

fn parse_package(json: &Value) -> Option<Package> {
    let mut package = Package {
        name: json["name"].as_str()?.to_owned(),
        directory: Path::new(json["manifest_path"].as_str()?).parent()?.to_owned(),
        features: json["features"].as_object()?.keys().cloned().collect(),
        dependencies: Vec::new(),
        dev_dependencies: Vec::new(),
        optional_tests: Vec::new(),
    };
    for target in json["targets"].as_array()? {
        if target["kind"][0] == "test" && target["test"] == false {
            package.optional_tests.push(target["name"].as_str()?.to_owned());
        }
    }
    for dependency in json["dependencies"].as_array()? {
        let name = dependency["name"].as_str()?.to_owned();
        if dependency["kind"] == "dev" {
            package.dev_dependencies.push(name);
        } else {
            package.dependencies.push(name);
        }
    }
    Some(package)
}
