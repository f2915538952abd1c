#![no_main]

use libfuzzer_sys::fuzz_target;
use meshwork_fuzz::fields::record_merge;

fuzz_target!(|bytes: &[u8]| record_merge(bytes));
