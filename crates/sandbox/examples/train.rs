//! Records a runtime's profile for the optimiser. `scripts/train_optimiser.py` runs it.
//!
//! `train MODULE INPUT...` runs a unit for each input file and prints the profile.

use std::sync::Arc;
use std::{env, fs};

use noria_crypto::B256;
use noria_sandbox::optimise::{Training, counting};
use noria_sandbox::wasi::{Function, GuestMemory, Host, Meter, Stop};
use noria_sandbox::{COUNTER_EXPORT, FUEL_MAX, NanRule, Options, instrument_with, with_fuel};
use wasmtime::{Caller, Config, Engine, Error, Extern, Linker, Module, OptLevel, RegallocAlgorithm, Store, Val};

/// An import that no unit calls. It takes two integers and returns one.
const HOOK: &str = "sock_shutdown";

type State = (Host, Training, Option<Stop>);

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [module, inputs @ ..] = &arguments[..] else { return Err("usage: train MODULE INPUT...".into()) };
    let module = instrument_with(&fs::read(module)?, Options { nan: NanRule::Injected, ..Options::default() })?;
    let hook = module.info.imports.iter().position(|import| import.name == HOOK).ok_or("the module lacks the hook")?;
    let (module, mut training) = counting(&module.bytes, hook as u32)?;

    let mut config = Config::new();
    config.wasm_exceptions(true).max_wasm_stack(4 << 20).async_stack_size(5 << 20);
    config.cranelift_opt_level(OptLevel::None).cranelift_regalloc_algorithm(RegallocAlgorithm::SinglePass);
    let engine = Engine::new(&config)?;
    let (module, mut linker) = (Module::new(&engine, module)?, Linker::new(&engine));
    for import in module.imports() {
        let function = Function::find(import.module(), import.name()).ok_or("an unknown import")?;
        let ty = import.ty().unwrap_func().clone();
        linker.func_new(import.module(), import.name(), ty, move |caller, arguments, results| {
            results.fill(Val::I32(call(caller, function, arguments)?));
            Ok(())
        })?;
    }
    let note = |mut caller: Caller<'_, State>, value: u32, site: u32| {
        caller.data_mut().1.note(value, site);
        value
    };
    linker.allow_shadowing(true).func_wrap("wasi_snapshot_preview1", HOOK, note)?;

    for input in inputs {
        let host = Host::new(&B256::ZERO, fs::read(input)?.into(), Arc::default());
        let mut store = Store::new(&engine, (host, training, None));
        let instance = linker.instantiate(&mut store, &module)?;
        let counter = instance.get_global(&mut store, COUNTER_EXPORT).ok_or("no counter")?;
        counter.set(&mut store, Val::I64(with_fuel(FUEL_MAX.cast_signed())))?;
        let ended = instance.get_typed_func::<(), ()>(&mut store, "_start")?.call(&mut store, ());
        let (host, counts, stop) = store.into_data();
        if ended.is_err() && stop != Some(Stop::Exit(0)) {
            return Err(format!("{input} failed: {}", String::from_utf8_lossy(host.written().1)).into());
        }
        training = counts;
    }
    print!("{}", training.profile());
    Ok(())
}

fn call(mut caller: Caller<'_, State>, function: Function, arguments: &[Val]) -> Result<i32, Error> {
    let memory = caller.get_export("memory").and_then(Extern::into_memory).ok_or(Error::msg("no memory"))?;
    let (memory, (host, _, stop)) = memory.data_and_store_mut(&mut caller);
    let arguments = std::array::from_fn(|index| match arguments.get(index) {
        Some(Val::I32(value)) => value.cast_unsigned().into(),
        Some(Val::I64(value)) => value.cast_unsigned(),
        _ => 0,
    });
    let answer = host.call(function, &arguments, &mut GuestMemory::new(memory), &mut Meter::new(0, FUEL_MAX));
    *stop = answer.err();
    Ok(answer.map_err(|_| Error::msg("the host stopped the program"))?.number().into())
}
