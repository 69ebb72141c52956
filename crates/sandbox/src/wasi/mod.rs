//! WASI preview 1 without access to real resources (protocol 2, "Host").
//!
//! The unit and its program determine everything that the guest can observe:
//!
//! | resource | behaviour |
//! |---|---|
//! | arguments | [`ARGUMENTS`] |
//! | environment | [`ENVIRONMENT`] |
//! | stdin | the unit's input, a seekable file |
//! | stdout | the output; more than [`OUTPUT_MAX`] bytes end the unit with status 5 |
//! | stderr | the log, silently truncated to [`LOG_MAX`] bytes |
//! | files | the program's [`Files`], read-only, preopened as `/` at descriptor 3 |
//! | clocks | all read [`EPOCH_NS`] plus one nanosecond per fuel used so far |
//! | randomness | one BLAKE3 output stream keyed by `unit_id` or the unit's seed, continued across calls |
//! | sleeping | `poll_oneoff` completes clock subscriptions immediately, without advancing the clocks |
//! | other functions | have their preview 1 signature and return `ENOSYS` |
//!
//! A unit with a [`folder`] can also write files.
//!
//! The module `noria` adds [matrix products](crate::gemm) and the steps of an [attached model](crate::attachments).
//!
//! The host charges for a call before running it ([`price`]). It does not trust guest pointers and lengths: it checks
//! bounds, limits counts and never allocates a size chosen by the guest.
//!
//! The host is independent of the engine, which passes the arguments, guest memory and fuel meter to [`Host::call`].

pub mod descriptors;
pub mod errno;
pub mod files;
pub mod folder;
pub mod functions;
pub mod memory;
pub mod price;

mod paths;
mod streams;
mod tail;

use std::sync::Arc;

use noria_crypto::B256;

use crate::MachineError;
use crate::gemm::{Element, Kernel, Product};
use descriptors::{Descriptor, Descriptors, PREOPENED};
pub use errno::Errno;
pub use files::{Files, FilesError};
pub use folder::{AppInputs, Folder, InvalidManifest};
use folder::{Call, Handle, Mount};
pub use functions::{Function, HOST_PARAMETERS_MAX, Type};
pub use memory::GuestMemory;
pub use price::Meter;
pub use tail::LogTail;

/// The arguments of every program: its name.
pub const ARGUMENTS: &[&str] = &["noria"];
/// The environment of every program.
pub const ENVIRONMENT: &[&str] = &["HOME=/", "LANG=C.UTF-8", "PYTHONHASHSEED=0", "TZ=UTC"];
/// The initial time of every clock: 2026-01-01T00:00:00Z in nanoseconds since 1970.
pub const EPOCH_NS: u64 = 1_767_225_600_000_000_000;
/// Bytes of output that a unit may write (`OUTPUT_MAX` of the protocol).
pub const OUTPUT_MAX: usize = 64 << 20;
/// Maximum log size in bytes. Later bytes are dropped.
pub const LOG_MAX: usize = 64 << 10;
/// Maximum vectors per read or write, and subscriptions per poll.
pub const VECTORS_MAX: u32 = 1024;

/// The reason a host call stops the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// It called `proc_exit` with this code.
    Exit(u32),
    /// It passed invalid arguments to a function that has no error numbers.
    Trap,
    /// It exceeded the fuel limit.
    Fuel,
    /// It exceeded the output limit.
    Output,
}

/// An early exit from a host function: either an error number for the guest or the end of the program.
enum Failure {
    Errno(Errno),
    Stop(Stop),
}

impl From<Errno> for Failure {
    fn from(errno: Errno) -> Self {
        Self::Errno(errno)
    }
}

impl From<Stop> for Failure {
    fn from(stop: Stop) -> Self {
        Self::Stop(stop)
    }
}

type HostResult = Result<(), Failure>;

/// The host of one running unit.
pub struct Host {
    input: Arc<[u8]>,
    files: Arc<Files>,
    mount: Option<Mount>,
    descriptors: Descriptors,
    output: Vec<u8>,
    log: Vec<u8>,
    /// The length that the log would have without its limit.
    logged_bytes: u64,
    random: blake3::OutputReader,
    kernel: Kernel,
}

impl Host {
    /// Creates the host for one unit. `seed` is the key of its random numbers.
    #[must_use]
    pub fn new(seed: &B256, input: Arc<[u8]>, files: Arc<Files>) -> Self {
        Self {
            input,
            files,
            mount: None,
            descriptors: Descriptors::new(),
            output: Vec::new(),
            log: Vec::new(),
            logged_bytes: 0,
            random: blake3::Hasher::new_keyed(&seed.0).finalize_xof(),
            kernel: Kernel::Vector,
        }
    }

    /// Selects the code that multiplies matrices.
    #[must_use]
    pub fn with_kernel(self, kernel: Kernel) -> Self {
        Self { kernel, ..self }
    }

    /// Mounts a folder at `/`, before the first call.
    #[must_use]
    pub fn with_folder(mut self, folder: Folder) -> Self {
        self.descriptors.replace(PREOPENED, Descriptor::Folder(Handle::ROOT));
        self.mount.insert(Mount::new(folder, &self.files)).resume(&mut self.descriptors);
        self
    }

    /// Ends a unit that succeeded. If it has a folder, this adds the changed files to its output.
    ///
    /// # Errors
    /// [`Stop`] if the files exceed the output limit or the fuel, or if a chunk is unusable.
    pub fn complete(&mut self, meter: &mut Meter) -> Result<(), Stop> {
        if let Some(mount) = &mut self.mount {
            self.output = match mount.app {
                Some(_) => mount.differences(&self.output, &self.descriptors, meter)?,
                None => mount.output(&self.output, meter)?,
            };
        }
        Ok(())
    }

    /// Returns the failure of this machine that stopped the unit, if any.
    pub fn take_failure(&mut self) -> Option<MachineError> {
        self.mount.as_mut()?.take_failure()
    }

    /// The output and the log written so far.
    #[must_use]
    pub fn into_written(self) -> (Vec<u8>, Vec<u8>) {
        (self.output, self.log)
    }

    /// Borrows the output and the log written so far.
    pub fn written(&self) -> (&[u8], &[u8]) {
        (&self.output, &self.log)
    }

    /// Whether any descriptor above the four initial ones is open.
    pub(crate) fn has_open_files(&self) -> bool {
        self.descriptors.any_opened()
    }

    /// Runs a host function. Extra arguments are ignored, and an `i32` argument occupies the low 32 bits.
    ///
    /// Returns the error number for the guest. The caller must update its counter from `meter.used()`, even on error.
    ///
    /// # Errors
    /// [`Stop`] if the program must stop.
    pub fn call(
        &mut self,
        function: Function,
        arguments: &[u64; HOST_PARAMETERS_MAX],
        memory: &mut GuestMemory<'_>,
        meter: &mut Meter,
    ) -> Result<Errno, Stop> {
        match self.dispatch(function, arguments, memory, meter) {
            Ok(()) => Ok(Errno::SUCCESS),
            Err(Failure::Errno(errno)) => Ok(errno),
            Err(Failure::Stop(stop)) => Err(stop),
        }
    }

    /// An application's own variables come first, so that `getenv` prefers them.
    fn environment(&self) -> Vec<&str> {
        let own = self.mount.iter().flat_map(|mount| &mount.app).flat_map(|app| &app.inputs.environment);
        own.map(String::as_str).chain(ENVIRONMENT.iter().copied()).collect()
    }

    fn dispatch(
        &mut self,
        function: Function,
        arguments: &[u64; HOST_PARAMETERS_MAX],
        memory: &mut GuestMemory<'_>,
        meter: &mut Meter,
    ) -> HostResult {
        meter.charge(price::CALL)?;
        if let Some(mount) = &mut self.mount {
            mount.app.iter().for_each(|app| meter.start_clock(app.inputs.time));
            let (descriptors, random, stdout_bytes) = (&mut self.descriptors, &mut self.random, self.output.len());
            if (Call { mount, descriptors, random, stdout_bytes, memory, meter }).answer(function, arguments)? {
                return Ok(());
            }
        }
        let long = arguments;
        let int = arguments.map(|argument| argument as u32);
        match function {
            Function::ArgsGet => strings(ARGUMENTS, int[0], int[1], memory, meter),
            Function::ArgsSizesGet => string_sizes(ARGUMENTS, int[0], int[1], memory),
            Function::EnvironGet => strings(&self.environment(), int[0], int[1], memory, meter),
            Function::EnvironSizesGet => string_sizes(&self.environment(), int[0], int[1], memory),
            Function::ClockResGet => clock(int[0]).and_then(|()| Ok(memory.write(int[1], &1_u64.to_le_bytes())?)),
            Function::ClockTimeGet => {
                clock(int[0]).and_then(|()| Ok(memory.write(int[2], &meter.now().to_le_bytes())?))
            }
            Function::RandomGet => {
                meter.charge(u64::from(int[1]) * price::RANDOM_BYTE)?;
                self.random.fill(memory.bytes_mut(int[0], int[1])?);
                Ok(())
            }
            Function::SchedYield => Ok(()),
            Function::ProcExit => Err(Stop::Exit(int[0]).into()),
            Function::PollOneoff => poll(int[0], int[1], int[2], int[3], memory, meter),

            Function::FdClose => Ok(self.descriptors.close(int[0])?),
            // These have no effect here, but programs call them before they exit.
            Function::FdSync | Function::FdDatasync | Function::FdFdstatSetFlags => {
                self.descriptors.get(int[0])?;
                Ok(())
            }
            Function::FdFdstatGet => self.fd_fdstat_get(int[0], int[1], memory),
            Function::FdFilestatGet => self.fd_filestat_get(int[0], int[1], memory),
            Function::FdRead => self.fd_read(int[0], int[1], int[2], None, int[3], memory, meter),
            Function::FdPread => self.fd_read(int[0], int[1], int[2], Some(long[3]), int[4], memory, meter),
            Function::FdWrite => self.fd_write(int[0], int[1], int[2], int[3], memory, meter),
            Function::FdSeek => self.fd_seek(int[0], long[1] as i64, int[2], int[3], memory),
            Function::FdTell => self.fd_seek(int[0], 0, 1, int[1], memory),

            Function::FdPrestatGet => self.fd_prestat_get(int[0], int[1], memory),
            Function::FdPrestatDirName => self.fd_prestat_dir_name(int[0], int[1], int[2], memory),
            Function::FdReaddir => self.fd_readdir(int[0], int[1], int[2], long[3], int[4], memory, meter),
            Function::PathOpen => {
                let request = paths::OpenRequest { oflags: int[4], rights: long[5] };
                self.path_open(int[0], int[2], int[3], request, int[8], memory, meter)
            }
            Function::PathFilestatGet => self.path_filestat_get(int[0], int[2], int[3], int[4], memory, meter),
            Function::PathReadlink => self.path_readlink(int[0], int[1], int[2], memory, meter),

            Function::GemmF64 => gemm::<f64>(self.kernel, arguments, memory, meter),
            Function::GemmF32 => gemm::<f32>(self.kernel, arguments, memory, meter),
            // The program has no model. Otherwise the unit's context would have received the call.
            Function::ModelStep | Function::ModelScores => Err(Stop::Trap.into()),

            Function::FdAdvise
            | Function::FdAllocate
            | Function::FdFdstatSetRights
            | Function::FdFilestatSetSize
            | Function::FdFilestatSetTimes
            | Function::FdPwrite
            | Function::FdRenumber
            | Function::PathCreateDirectory
            | Function::PathFilestatSetTimes
            | Function::PathLink
            | Function::PathRemoveDirectory
            | Function::PathRename
            | Function::PathSymlink
            | Function::PathUnlinkFile
            | Function::ProcRaise
            | Function::SockAccept
            | Function::SockRecv
            | Function::SockSend
            | Function::SockShutdown => Err(Errno::NOSYS.into()),
        }
    }
}

/// `gemm_f64` and `gemm_f32`. Invalid arguments end the program, because BLAS ignores a kernel's result.
fn gemm<T: Element>(
    kernel: Kernel,
    arguments: &[u64; HOST_PARAMETERS_MAX],
    memory: &mut GuestMemory<'_>,
    meter: &mut Meter,
) -> HostResult {
    let product =
        Product::<T>::new(memory.all_mut(), std::array::from_fn(|index| arguments[index])).ok_or(Stop::Trap)?;
    meter.charge(price::gemm(product.sizes(), size_of::<T>() as u64))?;
    product.compute(kernel);
    Ok(())
}

/// `args_get` and `environ_get`: writes the zero-terminated strings at `at` and their addresses at `pointers`.
fn strings(list: &[&str], pointers: u32, at: u32, memory: &mut GuestMemory<'_>, meter: &mut Meter) -> HostResult {
    let length: usize = list.iter().map(|string| string.len() + 1).sum();
    meter.charge(price::copy(length as u64))?;
    memory.probe(pointers, 4 * list.len() as u32)?;
    memory.probe(at, length as u32)?;
    let mut next = at;
    for (index, string) in list.iter().enumerate() {
        memory.write(pointers + 4 * index as u32, &next.to_le_bytes())?;
        memory.write(next, string.as_bytes())?;
        memory.write(next + string.len() as u32, &[0])?;
        // Wraps only if the last string ends exactly at 4 GiB, and the value is then unused.
        next = next.wrapping_add(string.len() as u32 + 1);
    }
    Ok(())
}

fn string_sizes(list: &[&str], count: u32, length: u32, memory: &mut GuestMemory<'_>) -> HostResult {
    let total: usize = list.iter().map(|string| string.len() + 1).sum();
    memory.probe(length, 4)?;
    memory.write(count, &(list.len() as u32).to_le_bytes())?;
    memory.write(length, &(total as u32).to_le_bytes())?;
    Ok(())
}

/// Accepts the real-time, monotonic, process and thread clocks, which are all the same clock.
fn clock(id: u32) -> HostResult {
    if id < 4 { Ok(()) } else { Err(Errno::INVAL.into()) }
}

/// Completes `count` subscriptions immediately, in order. Timers expire; waiting on a descriptor is unsupported.
fn poll(from: u32, to: u32, count: u32, stored: u32, memory: &mut GuestMemory<'_>, meter: &mut Meter) -> HostResult {
    const SUBSCRIPTION: u32 = 48;
    const EVENT: u32 = 32;
    if count == 0 || count > VECTORS_MAX {
        return Err(Errno::INVAL.into());
    }
    meter.charge(u64::from(count) * price::VECTOR)?;
    memory.probe(from, count * SUBSCRIPTION)?;
    memory.probe(to, count * EVENT)?;
    memory.probe(stored, 4)?;
    for index in 0..count {
        let subscription = memory.bytes(from + index * SUBSCRIPTION, SUBSCRIPTION)?;
        let (kind, clock_id) = (subscription[8], memory::u32_at(subscription, 16));
        let errno = match kind {
            0 if clock_id < 4 => Errno::SUCCESS,
            0 => Errno::INVAL,
            _ => Errno::NOTSUP,
        };
        let mut event = [0; EVENT as usize];
        event[..8].copy_from_slice(&subscription[..8]);
        event[8..10].copy_from_slice(&errno.number().to_le_bytes());
        event[10] = kind;
        memory.write(to + index * EVENT, &event)?;
    }
    memory.write(stored, &count.to_le_bytes())?;
    Ok(())
}

#[cfg(test)]
mod tests;
