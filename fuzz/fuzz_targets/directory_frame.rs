#![no_main]

use libfuzzer_sys::fuzz_target;
use meshwork_fuzz::directory::directory_frame;

fuzz_target!(|bytes: &[u8]| directory_frame(bytes));
