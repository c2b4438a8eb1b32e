//! Generates `lustreapi_sys::system` from the installed Lustre headers if the feature `bindgen` is enabled.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    #[cfg(feature = "bindgen")]
    generate();
}

/// Writes the bindings for Lustre's HSM types to `system.rs` in `OUT_DIR`. Errors are reported to cargo,
/// which then fails the build.
#[cfg(feature = "bindgen")]
fn generate() {
    println!("cargo::rerun-if-env-changed=LUSTRE_INCLUDE");
    let include = std::env::var("LUSTRE_INCLUDE").unwrap_or_else(|_| "/usr/include".to_owned());

    // One C file includes both headers.
    let mut source = "#include <stdbool.h>\n".to_owned();
    for header in ["linux/lustre/lustre_user.h", "linux/lustre/lustre_kernelcomm.h"] {
        let path = format!("{include}/{header}");
        if !std::path::Path::new(&path).exists() {
            println!(
                "cargo::error={path} is missing: install Lustre's headers, or set LUSTRE_INCLUDE to a \
                 Lustre tree's include/uapi"
            );
            return;
        }
        println!("cargo::rerun-if-changed={path}");
        source += &format!("#include <{header}>\n");
    }

    let out = std::path::PathBuf::from(std::env::var_os("OUT_DIR").unwrap_or_default()).join("system.rs");
    let result = bindgen::builder()
        .header_contents("lustre.h", &source)
        .clang_arg(format!("-I{include}"))
        .allowlist_type("lu_fid|hsm_.*|kuc_hdr|lustre_kernelcomm")
        .derive_debug(false)
        .layout_tests(false)
        .wrap_unsafe_ops(true)
        .generate()
        .map_err(|error| error.to_string())
        .and_then(|bindings| bindings.write_to_file(out).map_err(|error| error.to_string()));

    // Cargo reads one instruction per line.
    if let Err(error) = result {
        println!(
            "cargo::error=cannot generate bindings from the headers in {include}: {}",
            error.replace('\n', " ")
        );
    }
}
