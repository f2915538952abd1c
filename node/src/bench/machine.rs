//! The processor and the program that a benchmark measures.
//!
//! Products depend on the instructions for SHA and AES to different degrees, so a ratio holds only
//! for processors with the same instructions.

use std::fmt;
use std::thread::available_parallelism;

use serde::Serialize;

/// The conditions of a measurement.
#[derive(Debug, Serialize)]
pub(super) struct MeasuredMachine {
    /// The version of this program.
    meshwork: &'static str,
    is_debug_build: bool,
    /// The name of the processor, or its architecture if it reports no name.
    processor: String,
    /// The number of processors that this program may use.
    cores: usize,
    has_sha: bool,
    has_aes: bool,
}

impl Default for MeasuredMachine {
    /// Describes this machine.
    fn default() -> Self {
        let architecture = || std::env::consts::ARCH.to_owned();
        let CryptoInstructions { has_sha, has_aes } = crypto_instructions();

        Self {
            meshwork: env!("CARGO_PKG_VERSION"),
            is_debug_build: cfg!(debug_assertions),
            processor: processor_name().unwrap_or_else(architecture),
            cores: available_parallelism().map_or(1, usize::from),
            has_sha,
            has_aes,
        }
    }
}

impl fmt::Display for MeasuredMachine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let answer = |is_present| if is_present { "yes" } else { "no" };
        let build = match self.is_debug_build {
            true => " (debug build)",
            false => "",
        };

        write!(
            f,
            "Meshwork {}{build} on {}; cores: {}, SHA instructions: {}, AES instructions: {}",
            self.meshwork,
            self.processor,
            self.cores,
            answer(self.has_sha),
            answer(self.has_aes),
        )
    }
}

struct CryptoInstructions {
    has_sha: bool,
    has_aes: bool,
}

fn crypto_instructions() -> CryptoInstructions {
    cfg_select! {
        any(target_arch = "x86", target_arch = "x86_64") => {
            CryptoInstructions {
                has_sha: std::arch::is_x86_feature_detected!("sha"),
                has_aes: std::arch::is_x86_feature_detected!("aes"),
            }
        }
        target_arch = "aarch64" => {
            CryptoInstructions {
                has_sha: std::arch::is_aarch64_feature_detected!("sha2"),
                has_aes: std::arch::is_aarch64_feature_detected!("aes"),
            }
        }
        _ => {
            CryptoInstructions {
                has_sha: false,
                has_aes: false,
            }
        }
    }
}

/// Returns the brand string, which each x86-64 processor has in three leaves of `CPUID`.
#[cfg(target_arch = "x86_64")]
fn processor_name() -> Option<String> {
    let leaves = (0x8000_0002..=0x8000_0004).map(std::arch::x86_64::__cpuid);
    let registers = leaves.flat_map(|leaf| [leaf.eax, leaf.ebx, leaf.ecx, leaf.edx]);
    let bytes = registers.flat_map(u32::to_le_bytes);

    let name = String::from_utf8(bytes.take_while(|byte| *byte != 0).collect()).ok()?;
    Some(name.trim().to_owned()).filter(|name| !name.is_empty())
}

#[cfg(not(target_arch = "x86_64"))]
const fn processor_name() -> Option<String> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_names_the_program_the_processor_and_its_instructions() {
        let machine = MeasuredMachine {
            meshwork: "1.2.3",
            is_debug_build: true,
            processor: "Xeon".into(),
            cores: 2,
            has_sha: false,
            has_aes: true,
        };

        assert_eq!(
            machine.to_string(),
            "Meshwork 1.2.3 (debug build) on Xeon; cores: 2, SHA instructions: no, AES instructions: yes"
        );
        assert!(!MeasuredMachine::default().processor.is_empty());
    }
}
