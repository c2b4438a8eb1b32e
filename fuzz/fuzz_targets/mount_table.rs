#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| entries::mount_table::table(data));
