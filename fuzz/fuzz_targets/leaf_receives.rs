#![no_main]

use libfuzzer_sys::fuzz_target;
use meshwork_fuzz::leaves::leaf_receives;

fuzz_target!(|bytes: &[u8]| leaf_receives(bytes));
