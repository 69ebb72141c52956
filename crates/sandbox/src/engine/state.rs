//! Per-run state and outcome rules shared by all engines.

use std::sync::Arc;

use noria_crypto::B256;

use super::model_step::{StepFailure, UnitContext};
use super::streaming::Stream;
use crate::engine::{EngineKind, Listener, MachineError};
use crate::instrument::{fuel_of, set_fuel, stack_of, with_fuel};
use crate::unit::{Outcome, Status, Unit};
use crate::wasi::{Files, Folder, Function, GuestMemory, HOST_PARAMETERS_MAX, Host, Meter, Stop};
use crate::{FUEL_MAX, MEMORY_MAX_PAGES, STACK_MAX, TABLE_MAX};

/// Maximum size of an instance's linear memory, in bytes.
pub(super) const MEMORY_MAX: usize = MEMORY_MAX_PAGES as usize * 65_536;

/// The state of one run: its host, its fuel limit, and the reason if the host stopped it.
pub(super) struct Run {
    host: Host,
    context: Option<UnitContext>,
    stream: Option<Stream>,
    limit: i64,
    /// The fuel that the unit pays before it starts.
    mount_price: u64,
    stop: Option<Stop>,
    failure: Option<MachineError>,
}

/// How the program ended, as reported by the engine.
pub(super) enum End {
    /// `_start` returned.
    Returned,
    /// A trap, an uncaught exception, or a host call that stopped the program.
    Trapped,
}

impl Run {
    pub(super) fn new(
        unit: &Unit,
        files: &Arc<Files>,
        engine: EngineKind,
        listener: Option<Listener>,
        folder: Option<Folder>,
    ) -> Self {
        let limit = unit.fuel_limit.min(FUEL_MAX);
        let mount_price = folder.as_ref().map_or(0, |folder| folder.price(files));
        let mut host = Host::new(&unit.seed.unwrap_or_else(|| unit.id()), unit.input.clone(), files.clone());
        // A unit that cannot pay for its folder does not start.
        if let Some(folder) = folder.filter(|_| mount_price <= limit) {
            host = host.with_folder(folder);
        }
        Self {
            host: host.with_kernel(engine.kernel()),
            context: files.weights.as_ref().map(|weights| UnitContext::new(weights, engine)),
            stream: listener.map(Stream::new),
            limit: limit.cast_signed(),
            mount_price,
            stop: None,
            failure: None,
        }
    }

    /// The state of an instance that has no unit.
    pub(super) fn idle(files: &Arc<Files>) -> Self {
        Self {
            host: Host::new(&B256::ZERO, Arc::default(), files.clone()),
            context: None,
            stream: None,
            limit: 0,
            mount_price: 0,
            stop: None,
            failure: None,
        }
    }

    /// Removes and returns the recorded machine failure.
    pub(super) fn take_failure(&mut self) -> Option<MachineError> {
        self.failure.take()
    }

    /// The amount to add to the counter after instantiation.
    pub(super) fn granted(&self) -> i64 {
        with_fuel(self.limit - self.mount_price.cast_signed())
    }

    /// Performs a host call. Returns the new counter and the result, which is `None` if the program must stop.
    pub(super) fn call(
        &mut self,
        function: Function,
        arguments: &[u64; HOST_PARAMETERS_MAX],
        memory: &mut [u8],
        counter: i64,
    ) -> (i64, Option<i32>) {
        let limit = self.limit.cast_unsigned();
        let mut meter = Meter::new(self.limit.saturating_sub(fuel_of(counter)).max(0).cast_unsigned(), limit);
        let answer = self.answer(function, arguments, &mut GuestMemory::new(memory), &mut meter);
        // -1 represents any amount beyond the limit.
        let left = limit.checked_sub(meter.used()).map_or(-1, u64::cast_signed);
        let counter = set_fuel(counter, left);
        match answer {
            Ok(result) => (counter, Some(result)),
            Err(stop) => {
                self.stop = Some(stop);
                (counter, None)
            }
        }
    }

    fn answer(
        &mut self,
        function: Function,
        arguments: &[u64; HOST_PARAMETERS_MAX],
        memory: &mut GuestMemory<'_>,
        meter: &mut Meter,
    ) -> Result<i32, Stop> {
        if let (Function::ModelStep | Function::ModelScores, Some(context)) = (function, &mut self.context) {
            let arguments = std::array::from_fn(|index| arguments[index] as u32);
            let length = context.step(arguments, function == Function::ModelStep, memory, meter);
            return length.map_err(|failure| match failure {
                StepFailure::Stop(stop) => stop,
                StepFailure::Machine(failure) => self.abandon(failure),
            });
        }
        let fuel_on_entry = meter.used();
        let errno = self.host.call(function, arguments, memory, meter)?;
        if self.stream.as_mut().is_some_and(|stream| !stream.after_call(function, &self.host, fuel_on_entry)) {
            return Err(self.abandon(MachineError::Interrupted));
        }
        Ok(errno.number().into())
    }

    /// Ends the program without a result.
    fn abandon(&mut self, failure: MachineError) -> Stop {
        self.fail(failure);
        Stop::Trap
    }

    /// Whether a memory may grow to `desired` bytes.
    pub(super) fn memory_fits(desired: usize) -> bool {
        desired <= MEMORY_MAX
    }

    /// Whether a table may grow to `desired` entries.
    pub(super) fn table_fits(desired: usize) -> bool {
        desired as u64 <= TABLE_MAX
    }

    /// Records a machine failure, which overrides the engine's result.
    pub(super) fn fail(&mut self, failure: MachineError) {
        self.failure.get_or_insert(failure);
    }

    /// Derives the outcome from the way the program ended and the final counter.
    pub(super) fn finish(mut self, end: &End, counter: i64) -> Result<Outcome, MachineError> {
        if let Some(failure) = self.failure.or_else(|| self.host.take_failure()) {
            return Err(failure);
        }
        let fuel_left = fuel_of(counter);
        let mut status = match (end, self.stop) {
            _ if fuel_left < 0 => Status::OutOfFuel,
            (_, Some(Stop::Output)) => Status::OutputLimit,
            (_, Some(Stop::Exit(0))) | (End::Returned, _) => Status::Ok,
            (_, Some(Stop::Exit(_) | Stop::Trap | Stop::Fuel)) => Status::Failed,
            (End::Trapped, None) if stack_of(counter) > STACK_MAX => Status::StackLimit,
            (End::Trapped, None) => Status::Failed,
        };
        let mut fuel = self.limit.saturating_sub(fuel_left.max(0)).cast_unsigned();
        if status == Status::Ok {
            let mut meter = Meter::new(fuel, self.limit.cast_unsigned());
            (status, fuel) = match self.host.complete(&mut meter) {
                Ok(()) => (Status::Ok, meter.used()),
                Err(Stop::Fuel) => (Status::OutOfFuel, self.limit.cast_unsigned()),
                Err(_) => (Status::OutputLimit, meter.used()),
            };
            self.host.take_failure().map_or(Ok(()), Err)?;
        }
        let (output, log) = self.host.into_written();
        let output = if status == Status::Ok { output } else { log.clone() };
        Ok(Outcome { status, output, log, fuel })
    }
}

/// Zero-extends an argument to 64 bits.
pub(crate) trait Unsigned {
    fn unsigned(self) -> u64;
}

impl Unsigned for i32 {
    fn unsigned(self) -> u64 {
        u64::from(self.cast_unsigned())
    }
}

impl Unsigned for i64 {
    fn unsigned(self) -> u64 {
        self.cast_unsigned()
    }
}

/// Defines every host function in a linker. The calling module must provide the types `Caller`, `State` and `Error`,
/// and a function `call` with the engine-specific part of a host call.
macro_rules! define_imports {
    ($linker:ident $($variant:ident $module:literal $name:literal ($($parameter:ident),*) -> $result:ident;)*) => {
        $(define_imports!(@named $linker, $variant, $module, $name, $result, ($($parameter),*), (a b c d e f g h i), ());)*
    };
    // Give each parameter a name, one by one.
    (@named $linker:ident, $variant:ident, $module:literal, $name:literal, $result:ident,
     ($next:ident $(, $rest:ident)*), ($first:ident $($names:ident)*), ($($named:ident $type:ident)*)) => {
        define_imports!(@named $linker, $variant, $module, $name, $result, ($($rest),*), ($($names)*), ($($named $type)* $first $next))
    };
    (@named $linker:ident, $variant:ident, $module:literal, $name:literal, $result:ident,
     (), ($($names:ident)*), ($($named:ident $type:ident)*)) => {
        $linker.func_wrap(
            $module,
            $name,
            |caller: Caller<'_, State> $(, $named: $type)*| -> Result<define_imports!(@type $result), Error> {
                #[allow(unused_mut, reason = "some functions have no parameter")]
                let mut arguments = [0; $crate::wasi::HOST_PARAMETERS_MAX];
                let given: &[u64] = &[$($crate::engine::state::Unsigned::unsigned($named)),*];
                arguments[..given.len()].copy_from_slice(given);
                let errno = call(caller, $crate::wasi::Function::$variant, &arguments)?;
                Ok(define_imports!(@answer $result, errno))
            },
        )?
    };
    (@type i32) => { i32 };
    (@type nothing) => { () };
    (@answer i32, $errno:ident) => { $errno };
    (@answer nothing, $errno:ident) => {{ let _ = $errno; }};
}
pub(crate) use define_imports;
