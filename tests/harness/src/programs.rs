//! Locates the programs under test.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Once;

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
        let programs = Self { directory: profile_directory() };
        if own_directory() != programs.directory {
            build_for_cargo_test(&programs.directory);
        }

        for needed in names {
            let path = programs.directory.join(needed);
            assert!(
                path.exists(),
                "{} is missing: add it to the area of this test in xtask/src/test/areas.rs",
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

fn own_directory() -> PathBuf {
    let mut path = std::env::current_exe().expect("cannot find the path of this program");
    path.pop();
    path
}

/// Returns the directory of the programs that were built with the running one, such as `target/debug`.
pub fn profile_directory() -> PathBuf {
    let own = own_directory();

    // Cargo leaves tests and benchmarks in `PROFILE/build/PACKAGE/HASH/out`.
    let nested = match own.ancestors().nth(3) {
        Some(build) if own.ends_with("out") && build.ends_with("build") => build,
        _ if own.ends_with("examples") => &own,
        _ => return own,
    };
    nested.parent().expect("the directory has a name, and thus a parent").to_owned()
}

/// Builds all programs if `cargo test` has started this test. Cargo builds only those of the test's own package.
fn build_for_cargo_test(directory: &Path) {
    static BUILD: Once = Once::new();

    // `tests/run.sh` has built them already.
    let Some(cargo) = std::env::var_os("CARGO") else { return };
    if std::env::var_os("COORDINATOOL_TEST_BUILT").is_some() {
        return;
    }

    // An optimized benchmark builds the few that it needs. `cargo bench` passes this argument.
    let is_benchmark = std::env::args_os().any(|argument| argument == "--bench");
    let profile = match directory.file_name().and_then(|name| name.to_str()) {
        Some("debug") => "dev",
        Some("release") if !is_benchmark => "release",
        _ => return,
    };

    BUILD.call_once(|| {
        let mut build = Command::new(cargo);
        build.args(["build", "--workspace", "--lib", "--bins", "--profile", profile, "--target-dir"]);
        build.arg(directory.with_file_name("")).current_dir(repository());

        // These variables describe the test's package. Some build scripts watch them, and would run again.
        for (name, _) in std::env::vars_os() {
            if ["CARGO_PKG_", "CARGO_MANIFEST_"]
                .iter()
                .any(|prefix| name.to_string_lossy().starts_with(prefix))
            {
                build.env_remove(name);
            }
        }
        assert!(build.status().expect("cannot run cargo").success(), "cannot build the programs");
    });
}

/// Returns the path of one program under test.
///
/// # Panics
/// If it was not built.
pub fn program(name: &str) -> PathBuf {
    Programs::with(&[name]).path(name)
}

/// Returns the root directory of the source tree.
pub fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the harness is in tests/harness")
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
