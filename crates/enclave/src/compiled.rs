//! The file with a program's machine code in a measured image: `checksum ‖ program id ‖ code`.
//!
//! The checksum only detects accidents. The enclave's measurement is what protects the file from the host.

use std::error::Error;

use noria_crypto::B256;
use noria_sandbox::engine::Wasmtime;
use noria_sandbox::{INSTRUMENTER_VERSION, LoadError, Program, Sandbox, program_id};

/// Compiles a module and returns the file's contents.
pub fn encode(sandbox: &Sandbox, module: &[u8]) -> Result<Vec<u8>, LoadError> {
    let (id, code) = (program_id(module), sandbox.export(module)?);
    Ok([&checksum(&id.0, &code)[..], &id.0, &code].concat())
}

/// Loads the program from the file's contents.
///
/// # Safety
/// The file contains machine code, so it must be as trustworthy as this program.
pub unsafe fn load(engine: &Wasmtime, contents: &[u8]) -> Result<Program, Box<dyn Error>> {
    let (header, code) = contents
        .split_at_checked(64)
        .filter(|(header, code)| header[..32] == checksum(&header[32..], code))
        .ok_or("the compiled program is damaged or from another release; create it again with --compile-to")?;
    // SAFETY: the caller trusts the file, and the checksum shows that `encode` wrote it.
    Ok(unsafe { Program::from_code(engine, B256::from_slice(&header[32..]), code) }?)
}

fn checksum(id: &[u8], code: &[u8]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(b"noria/enclave-program/1").update(&INSTRUMENTER_VERSION.to_be_bytes());
    hasher.update(id).update(code).finalize().into()
}
