#![no_main]

use libfuzzer_sys::fuzz_target;
use meshwork_fuzz::claims::claims_message;

fuzz_target!(|bytes: &[u8]| claims_message(bytes));
