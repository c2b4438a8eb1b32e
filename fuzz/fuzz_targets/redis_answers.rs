#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| entries::redis_replies::answers(data));
