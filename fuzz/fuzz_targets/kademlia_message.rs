#![no_main]

use libfuzzer_sys::fuzz_target;
use meshwork_fuzz::kademlia::{KademliaStep, kademlia_message};

fuzz_target!(|steps: Vec<KademliaStep>| kademlia_message(steps));
