#![no_main]

use libfuzzer_sys::fuzz_target;
use meshwork_fuzz::leaves::leaf_sends;

fuzz_target!(|bytes: &[u8]| leaf_sends(bytes));
