//! Warns users of `cargo install --git` that it installs only a part of coordinatool.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // `cargo install --git` builds in Cargo's git checkout directory and displays build script warnings.
    if std::env::var("CARGO_MANIFEST_DIR").is_ok_and(|path| path.contains("/git/checkouts/")) {
        println!(
            "cargo::warning=Cargo installs only the programs. To get the mover library, the \
                 systemd units and the man pages, run packaging/build.sh in a clone of the repository"
        );
    }
}
