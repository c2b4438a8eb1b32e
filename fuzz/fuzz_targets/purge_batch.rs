#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| entries::policy_index::purge_batch(data));
