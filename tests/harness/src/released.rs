//! The data that the programs of released commits have stored. `tests/data/formats/README.md` describes it.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

const PREFIX: &str = "written-by-";
const SUFFIX: &str = ".tar.gz";

/// The unpacked sample of one release.
pub struct ReleasedSample {
    pub commit: String,
    directory: TempDir,
}

impl ReleasedSample {
    pub fn all() -> Vec<Self> {
        let entries =
            crate::repository().join("tests/data/formats").read_dir().expect("cannot list the samples");
        let mut samples = Vec::new();
        for entry in entries.map(|entry| entry.expect("cannot list the samples")) {
            let name = entry.file_name().to_string_lossy().into_owned();
            if let Some(commit) = name.strip_prefix(PREFIX).and_then(|rest| rest.strip_suffix(SUFFIX)) {
                samples.push(Self { commit: commit.to_owned(), directory: unpack(&entry.path()) });
            }
        }

        assert!(!samples.is_empty(), "there are no samples");
        samples
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Returns a list of Lustre files from `files.json`. It is empty if the release has none of this kind.
    pub fn files(&self, kind: &str) -> Vec<Value> {
        let text = std::fs::read(self.path("files.json")).expect("cannot read files.json");
        let lists: Value = serde_json::from_slice(&text).expect("files.json is invalid");
        lists[kind].as_array().cloned().unwrap_or_default()
    }
}

fn unpack(sample: &Path) -> TempDir {
    let directory = tempfile::tempdir().expect("cannot create a temporary directory");

    // An ordinary user could not delete the directories that hold quarantined files.
    let mut tar = Command::new("tar");
    tar.args(["--xattrs", "--no-same-owner", "--warning=no-timestamp", "--exclude=mdt.*", "-xzf"])
        .arg(sample);
    assert!(tar.arg("-C").arg(directory.path()).status().expect("cannot run tar").success());
    directory
}
