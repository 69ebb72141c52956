//! The command line of `noria-enclave`.

use std::error::Error;
use std::ffi::OsString;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::{fs, panic, process};

use noria_sandbox::engine::Wasmtime;
use noria_sandbox::{EngineKind, Sandbox};

use crate::compiled;
use crate::server::Server;
use crate::stack_guard::StackGuard;
use crate::worker::Worker;

const UNITS_MAX: usize = 1024;
const HELP: &str = "\
Runs the units of confidential jobs. `noria mine --enclave` starts this program.

Usage:
  noria-enclave --listen ADDRESS --reports FOLDER --compiled FILE
  noria-enclave --listen ADDRESS --reports FOLDER --module FILE --cache FOLDER
  noria-enclave --module FILE --cache FOLDER --compile-to FILE

Options:
  --listen ADDRESS   A loopback address. 127.0.0.1:0 chooses a free port and prints it.
  --reports FOLDER   The folder with user_report_data and quote: /dev/attestation under Gramine.
  --units NUMBER     The units that run at once, each with 1.5 GiB. The default is 1.
  --compiled FILE    A program as machine code. The enclave's measurement must cover this file.
  --module FILE      A program as WebAssembly. Never use it in an enclave: the host can write to the cache.
  --cache FOLDER     The cache of compiled code.
  --compile-to FILE  Write the file for --compiled and exit.
  --exit-with-stdin  Exit when standard input closes.

Repeat --compiled or --module to serve a second program.";

#[derive(Debug, thiserror::Error)]
#[error("{0}; see noria-enclave --help")]
struct Usage(String);

#[derive(Default)]
struct Options {
    listen: Option<SocketAddr>,
    reports: Option<PathBuf>,
    units: Option<usize>,
    compiled: Vec<PathBuf>,
    modules: Vec<PathBuf>,
    cache: Option<PathBuf>,
    compile_to: Option<PathBuf>,
    exit_with_stdin: bool,
    help: bool,
}

/// Runs the command and returns its exit code. It needs a process of its own, which it ends if any thread panics.
#[must_use]
pub fn main(arguments: Vec<OsString>) -> u8 {
    // The host reads standard error, and a panic's message could quote a secret.
    panic::set_hook(Box::new(|panic| {
        let place = panic.location().map(ToString::to_string).unwrap_or_default();
        writeln!(io::stderr(), "noria-enclave: internal error at {place}; please report it").ok();
        process::exit(1);
    }));
    let Err(error) = parse(arguments).map_err(Into::into).and_then(run) else { return 0 };
    writeln!(io::stderr(), "noria-enclave: {error}").ok();
    if error.is::<Usage>() { 2 } else { 1 }
}

fn parse(arguments: Vec<OsString>) -> Result<Options, Usage> {
    let (mut options, mut arguments) = (Options::default(), arguments.into_iter());
    while let Some(name) = arguments.next() {
        let name = name.to_string_lossy();
        let mut value = || arguments.next().ok_or_else(|| Usage(format!("{name} needs a value")));
        match &*name {
            "--listen" => {
                let rule = "--listen needs a loopback address with a port";
                options.listen = Some(checked(&value()?, rule, |address: &SocketAddr| address.ip().is_loopback())?);
            }
            "--units" => {
                let rule = format!("--units needs a number from 1 to {UNITS_MAX}");
                options.units = Some(checked(&value()?, &rule, |units: &usize| (1..=UNITS_MAX).contains(units))?);
            }
            "--reports" => options.reports = Some(value()?.into()),
            "--compiled" => options.compiled.push(value()?.into()),
            "--module" => options.modules.push(value()?.into()),
            "--cache" => options.cache = Some(value()?.into()),
            "--compile-to" => options.compile_to = Some(value()?.into()),
            "--exit-with-stdin" => options.exit_with_stdin = true,
            "--help" | "-h" => options.help = true,
            _ => return Err(Usage(format!("{name:?} is not an option"))),
        }
    }
    Ok(options)
}

fn checked<T: FromStr>(value: &OsString, rule: &str, is_valid: impl FnOnce(&T) -> bool) -> Result<T, Usage> {
    value.to_string_lossy().parse().ok().filter(is_valid).ok_or_else(|| Usage(format!("{rule}, not {value:?}")))
}

fn required<T>(value: Option<T>, name: &str) -> Result<T, Usage> {
    value.ok_or_else(|| Usage(format!("{name} is missing")))
}

fn run(options: Options) -> Result<(), Box<dyn Error>> {
    if options.help {
        return Ok(writeln!(io::stdout(), "{HELP}")?);
    }
    if options.exit_with_stdin {
        StackGuard::spawn(|_| {
            io::copy(&mut io::stdin(), &mut io::sink()).ok();
            process::exit(0)
        })?;
    }
    if let Some(path) = options.compile_to {
        let [module] = &options.modules[..] else { return Err(Usage("--compile-to needs one --module".into()).into()) };
        let cache = required(options.cache, "--cache")?;
        let contents = compiled::encode(&Sandbox::new(&cache, EngineKind::Sgx)?, &read(module)?)?;
        return Ok(fs::write(&path, contents).map_err(|error| format!("cannot write {}: {error}", path.display()))?);
    }
    let (address, reports) = (required(options.listen, "--listen")?, required(options.reports, "--reports")?);
    let programs: Result<_, Box<dyn Error>> = match (&options.compiled[..], &options.modules[..], options.cache) {
        (paths @ [_, ..], [], None) => {
            let engine = Wasmtime::new(EngineKind::Sgx)?;
            // SAFETY: the enclave's measurement covers the arguments and these files.
            paths.iter().map(|path| unsafe { compiled::load(&engine, &read(path)?) }).collect()
        }
        ([], paths @ [_, ..], Some(cache)) => {
            let sandbox = Sandbox::new(&cache, EngineKind::Sgx)?;
            paths.iter().map(|path| Ok(sandbox.load(&read(path)?, Arc::default())?)).collect()
        }
        _ => return Err(Usage("give either --compiled, or --module and --cache".into()).into()),
    };
    let server = Server::start(Worker::new(programs?, reports), options.units.unwrap_or(1))?;
    let listener = TcpListener::bind(address)
        .map_err(|error| format!("cannot listen on {address}: {error}; choose another port, or 0 for any"))?;
    writeln!(io::stdout(), "listening on {}", listener.local_addr()?)?;
    server.listen(&listener)
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
}
