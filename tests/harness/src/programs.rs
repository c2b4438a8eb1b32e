//! Locates the programs under test.

use std::path::{Path, PathBuf};

/// The programs and libraries of this workspace, as cargo built them.
#[derive(Debug, Clone)]
pub struct Programs {
    directory: PathBuf,
}

impl Programs {
    /// Finds the HSM programs from the same build as the running test or demo.
    ///
    /// # Panics
    /// If they were not built.
    pub fn find() -> Self {
        Self::with(&[
            "coordinatool",
            "coordinatool-client",
            "ctool",
            "lustre-sim",
            "lustre-sim-copytool",
            "liblustreapi.so",
            "libcoordinatool_client.so",
        ])
    }

    /// Finds the HA programs.
    ///
    /// # Panics
    /// If they were not built.
    pub fn find_ha() -> Self {
        Self::with(&["coordinatool", "coordinatool-agent", "coordinatool-client", "ctool", "halo"])
    }

    /// Finds only the embedded Lustre.
    ///
    /// # Panics
    /// If it was not built.
    pub fn find_lustre() -> Self {
        Self::with(&["lustre-sim", "liblustreapi.so"])
    }

    pub(crate) fn with(names: &[&str]) -> Self {
        let own = std::env::current_exe().expect("cannot find the path of this program");
        let mut directory = own.parent().expect("a program is in a directory");
        if directory.file_name().is_some_and(|name| name == "deps" || name == "examples") {
            directory = directory.parent().expect("deps is in the build directory");
        }
        let programs = Self { directory: directory.to_owned() };
        for needed in names {
            let path = programs.directory.join(needed);
            assert!(
                path.exists(),
                "{} is missing: run tests/run.sh, which builds all programs before the tests",
                path.display()
            );
        }
        programs
    }

    /// Returns the path of a program or library.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Links `liblustreapi.so.1` into a directory for use in `LD_LIBRARY_PATH`, and returns the link's path.
    pub fn provide_liblustreapi(&self, directory: &Path) -> PathBuf {
        let link = directory.join("liblustreapi.so.1");
        if !link.exists() {
            std::os::unix::fs::symlink(self.path("liblustreapi.so"), &link)
                .unwrap_or_else(|error| panic!("cannot create {}: {error}", link.display()));
        }
        link
    }
}

/// Returns the full name of the running test, for a test that executes itself again with `--exact NAME`.
///
/// A hard-coded name would become stale when the test moves, and `--exact` succeeds if it matches no test.
///
/// # Panics
/// If it is not called on the thread of a test.
pub fn current_test_name() -> String {
    let thread = std::thread::current();
    thread
        .name()
        .filter(|name| *name != "main")
        .expect("the test runner names each thread after its test")
        .to_owned()
}
