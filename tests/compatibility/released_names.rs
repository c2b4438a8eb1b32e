//! Every Rust name that a released version exported still compiles.
//!
//! `tests/data/rust-names.txt` lists the names: `use PATH` for an importable item, `fn PATH` for a method, or
//! for a function that has the name of a module, because the module alone would satisfy `use`. Lines are
//! added after a release and never removed. `build.rs` turns each line into a call of `reference!`. A compile error
//! here means that a name was removed, renamed or made private: restore it, if only as a re-export.
#![allow(deprecated)]

/// Compiles a reference to a name, without generating code for it.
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

include!(concat!(env!("OUT_DIR"), "/released_names.rs"));

#[test]
fn every_listed_name_was_compiled() {
    let listed = include_str!("../data/rust-names.txt").lines().count();
    assert_eq!(COMPILED_NAMES, listed);
}
