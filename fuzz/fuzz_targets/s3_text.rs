#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| entries::s3::text(data));
