//! Every Rust name that a released version exported still compiles.
//!
//! `tests/data/rust-names.txt` lists the names: `use PATH` for an importable item, `fn PATH` for a method. Lines are added after
//! a release and never removed. A compile error in `names.rs` means that a name was removed, renamed or made private: restore
//! it, if only as a re-export. After adding lines to the list, replace the body of `names!` with the output of
//! `sed 's/.*/    &;/' tests/data/rust-names.txt`.

/// Compiles a reference to each name, without generating code for it, and lists the names in `COMPILED`.
macro_rules! names {
    ($($kind:tt $root:ident $(:: $part:ident)*;)*) => {
        $(reference!($kind $root $(:: $part)*);)*
        pub const COMPILED: &[&str] =
            &[$(concat!(stringify!($kind), " ", stringify!($root) $(, "::", stringify!($part))*)),*];
    };
}

macro_rules! reference {
    (use $($path:tt)*) => {
        #[allow(unused_imports)]
        use $($path)* as _;
    };
    (fn $($path:tt)*) => {
        const _: () = {
            let _ = $($path)*;
        };
    };
}

#[allow(deprecated)]
mod names;

#[test]
fn compiled_names_match_the_list() {
    let listed: Vec<&str> = include_str!("../../data/rust-names.txt").lines().collect();
    for (number, (listed, compiled)) in (1..).zip(listed.iter().zip(names::COMPILED)) {
        assert_eq!(listed, compiled, "line {number} of rust-names.txt differs from names.rs");
    }
    assert_eq!(listed.len(), names::COMPILED.len(), "rust-names.txt and names.rs differ in length");
}
