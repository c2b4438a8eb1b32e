//! Compresses the embedded assets and computes a fingerprint for their URL. Browsers can then cache them
//! indefinitely without ever using an outdated version.

use std::hash::{DefaultHasher, Hasher};
use std::io::{self, Write};
use std::path::PathBuf;
use std::{env, fs};

use flate2::Compression;
use flate2::write::GzEncoder;

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=assets");
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or(io::ErrorKind::NotFound)?);
    let mut fingerprint = DefaultHasher::new();
    for name in ["icon.svg", "live.js", "style.css"] {
        let content = fs::read(format!("assets/{name}"))?;
        fingerprint.write(&content);
        let mut packed =
            GzEncoder::new(fs::File::create(out.join(format!("{name}.gz")))?, Compression::best());
        packed.write_all(&content)?;
        packed.finish()?;
    }
    println!("cargo::rustc-env=ASSETS=/assets/{}-{:016x}", env!("CARGO_PKG_VERSION"), fingerprint.finish());
    Ok(())
}
