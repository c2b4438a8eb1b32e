//! Warns users of `cargo install --git` that it installs only a part of coordinatool, and generates the code
//! that checks the released Rust names.

use std::path::PathBuf;
use std::{env, fs, io};

const RELEASED_NAMES: &str = "tests/data/rust-names.txt";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");

    // `cargo install --git` builds in Cargo's git checkout directory and displays build script warnings.
    if env::var("CARGO_MANIFEST_DIR").is_ok_and(|path| path.contains("/git/checkouts/")) {
        println!(
            "cargo::warning=Cargo installs only the programs. To get the mover library, the \
                 systemd units and the man pages, run packaging/build.sh in a clone of the repository"
        );
    }
    write_released_names()
}

/// Writes the file that `tests/compatibility/released_names.rs` includes.
fn write_released_names() -> io::Result<()> {
    let names = match fs::read_to_string(RELEASED_NAMES) {
        Ok(names) => names,
        // The programs can be built from sources without the tests.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    println!("cargo::rerun-if-changed={RELEASED_NAMES}");

    let mut code: String = names.lines().map(|name| format!("reference!({name});\n")).collect();
    code += &format!("const COMPILED_NAMES: usize = {};\n", names.lines().count());

    let directory = env::var_os("OUT_DIR").ok_or_else(|| io::Error::other("cargo has not set OUT_DIR"))?;
    fs::write(PathBuf::from(directory).join("released_names.rs"), code)
}
