//! Tells users of `cargo install --git` that it installs only a part of coordinatool.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // `cargo install --git` builds there, and shows this.
    if std::env::var("CARGO_MANIFEST_DIR").is_ok_and(|path| path.contains("/git/checkouts/")) {
        println!(
            "cargo::warning=Cargo installs the programs only. For the movers' library, units and man pages: \
             packaging/build.sh in a clone"
        );
    }
}
