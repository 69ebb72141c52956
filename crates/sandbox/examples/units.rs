//! Runs units of one program on the production engine, without Python, so that an emulator can run the whole sandbox.
//!
//! `units CACHE MODULE FUEL_LIMIT INPUT...` prints one line for each input file: the status, the fuel, and the output in
//! hexadecimal.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::{env, fs};

use noria_sandbox::{EngineKind, Sandbox};

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [cache, module, fuel_limit, inputs @ ..] = &arguments[..] else {
        return Err("usage: units CACHE MODULE FUEL_LIMIT INPUT...".into());
    };
    let fuel_limit = fuel_limit.parse()?;
    let sandbox = Sandbox::new(Path::new(cache), EngineKind::Wasmtime)?;
    let program = sandbox.load(&fs::read(module)?, Arc::default())?;
    for input in inputs {
        let outcome = program.run(fs::read(input)?.into(), fuel_limit)?;
        let output: String = outcome.output.iter().map(|byte| format!("{byte:02x}")).collect();
        println!("{} {} {output}", outcome.status as u8, outcome.fuel);
    }
    Ok(())
}
