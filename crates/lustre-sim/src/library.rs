//! Locates the embedded Lustre's `liblustreapi.so.1` and makes it available to programs.

use std::io;
use std::path::{Path, PathBuf};

/// The soname that copytools link against.
pub const SONAME: &str = "liblustreapi.so.1";

/// Finds the library relative to the running executable, in a build directory or an installation.
pub fn find() -> io::Result<PathBuf> {
    let program = std::env::current_exe()?;
    let mut tried = Vec::new();
    for dir in program.ancestors().skip(1).take(2) {
        for name in [SONAME, "liblustreapi.so", "lib/liblustreapi.so.1", "lib/coordinatool/liblustreapi.so.1"]
        {
            let path = dir.join(name);
            if path.is_file() {
                return path.canonicalize();
            }
            tried.push(path.display().to_string());
        }
    }
    let text = format!(
        "cannot find {SONAME} (tried {}); build the package lustre-sim-liblustreapi",
        tried.join(", ")
    );
    Err(io::Error::new(io::ErrorKind::NotFound, text))
}

/// Creates `dir` with a symlink to the library under its soname, for use in `LD_LIBRARY_PATH`.
pub fn make_dir(dir: &Path) -> io::Result<()> {
    let library = find()?;
    std::fs::create_dir_all(dir)?;
    replace_link(&library, &dir.join(SONAME))
}

/// Creates a symlink, replacing any existing file at `link`.
pub(crate) fn replace_link(target: &Path, link: &Path) -> io::Result<()> {
    match std::fs::remove_file(link) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    std::os::unix::fs::symlink(target, link)
}
