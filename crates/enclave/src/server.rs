//! The worker's threads: one for each connection, and a fixed number of runners for units.
//!
//! A runner prepares its next instance before a unit arrives, and wipes it after the reply. It expects the program
//! that it ran last. It sends the reply itself, so the connection's thread is free to notice that the host has closed
//! the connection.

use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use noria_sandbox::engine::{Interrupt, THREAD_STACK};
use noria_sandbox::profile::{MEMORY_MAX_PAGES, TABLE_MAX};
use noria_sandbox::{MachineError, wasi};

use crate::frames::{Order, Reply, Request};
use crate::pages::Fetches;
use crate::refusal::Refusal;
use crate::secrets::with_wiped_stack;
use crate::stack_guard::{STACK, StackGuard};
use crate::worker::{Worker, lock};

/// Covers the largest input of the Python runtime with its padding.
const INPUT_MAX: usize = 96 << 20;
/// Connections beyond two for each runner.
const SPARE_CONNECTIONS: usize = 16;
/// The longest pause within a frame.
const STALL: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_millis(5);

/// The memory that an image provides for each unit: `UNIT_BYTES` in `node/enclave/image.py`.
const UNIT_BYTES: usize = 1536 << 20;
// Gramine cannot enlarge a mapping, so a growing buffer exists twice for a moment. An input also does while it is
// decrypted, but before there is any output. Gramine needs less than 1 MiB for each of the three threads.
const _: () = {
    let guest = ((MEMORY_MAX_PAGES as usize) << 16) + 2 * 8 * TABLE_MAX as usize;
    let threads = THREAD_STACK + 2 * STACK + (3 << 20);
    assert!(INPUT_MAX <= 2 * wasi::OUTPUT_MAX);
    assert!(guest + threads + INPUT_MAX + 2 * wasi::OUTPUT_MAX <= UNIT_BYTES);
};

/// A unit on its way to a runner.
struct Task {
    order: Order,
    input: Vec<u8>,
    stream: Arc<TcpStream>,
    /// Dropped after the reply.
    unfinished: Sender<()>,
    /// Set when the unit has its instance.
    interrupt: Arc<OnceLock<Interrupt>>,
}

/// A runner's offer to take one task. If the offer is dropped, the runner repeats it.
type Offer = Sender<Task>;

/// A connection's latest task. Dropping it stops the unit and waits for the runner's reply.
struct Running {
    finished: Receiver<()>,
    interrupt: Arc<OnceLock<Interrupt>>,
}

impl Drop for Running {
    fn drop(&mut self) {
        while self.finished.recv_timeout(RETRY) == Err(RecvTimeoutError::Timeout) {
            if let Some(interrupt) = self.interrupt.get() {
                interrupt.raise();
            }
        }
    }
}

/// A worker with its runners.
pub struct Server {
    worker: Worker,
    offers: Mutex<Receiver<Offer>>,
    connections_max: usize,
}

impl Server {
    /// Starts `units` runners and waits until each has reserved its memory.
    pub fn start(worker: Worker, units: usize) -> Result<Arc<Self>, MachineError> {
        let (offer, offers) = channel();
        let connections_max = 2 * units + SPARE_CONNECTIONS;
        let server = Arc::new(Self { worker, offers: Mutex::new(offers), connections_max });
        for _ in 0..units {
            let (server, offer) = (server.clone(), offer.clone());
            let (report, ready) = channel();
            // A runner needs no guard: compiled code compares its stack pointer with a limit in every call.
            thread::Builder::new()
                .stack_size(THREAD_STACK)
                .spawn(move || server.run_units(&offer, &report))
                .map_err(|error| MachineError::NoMemory(error.to_string()))?;
            ready.recv().expect("a runner never ends")?;
        }
        Ok(server)
    }

    /// Serves connections until the process ends.
    pub fn listen(self: &Arc<Self>, listener: &TcpListener) -> ! {
        let mut connections: Vec<JoinHandle<_>> = Vec::new();
        loop {
            let Ok((stream, _)) = listener.accept() else {
                thread::sleep(RETRY);
                continue;
            };
            connections.retain(|thread| !thread.is_finished());
            if connections.len() >= self.connections_max {
                Reply::Failed("the enclave has too many connections").write(&stream).ok();
                continue;
            }
            let server = self.clone();
            // If the thread cannot start, the connection closes.
            connections.extend(StackGuard::spawn(move |guard| server.serve(&Arc::new(stream), guard)));
        }
    }

    fn serve(&self, stream: &Arc<TcpStream>, guard: &StackGuard) -> io::Result<()> {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(STALL))?;
        stream.set_write_timeout(Some(STALL))?;
        let mut reader = BufReader::with_capacity(32 << 10, &**stream);
        let mut running = None;
        let mut fetches = Fetches::default();
        while has_request(&mut reader) {
            // A connection has one request at a time.
            drop(running.take());
            let reply = match Request::read(&mut reader)? {
                None => return Reply::Refused(Refusal::Malformed).write(&**stream),
                Some(Request::Quote { miner, genesis_root, block_hash }) => {
                    with_wiped_stack(|| self.worker.quote(miner, genesis_root, block_hash))
                }
                Some(Request::Admit { job, program, wrapped }) => {
                    with_wiped_stack(|| self.worker.admit(job, program, &wrapped))
                }
                Some(Request::Fetch { slot, order }) => Ok(with_wiped_stack(|| fetches.start(slot, &order))),
                Some(Request::Relay { slot, bytes }) => with_wiped_stack(|| fetches.relay(slot, &bytes, &self.worker)),
                Some(Request::Run { input_bytes, .. }) if input_bytes > INPUT_MAX => {
                    io::copy(&mut reader.by_ref().take(input_bytes as u64), &mut io::sink())?;
                    Err(Refusal::Input)
                }
                Some(Request::Run { order, input_bytes }) => {
                    // Only a connection with a runner may allocate, which bounds the memory of all inputs.
                    let tasks = lock(&self.offers).recv().expect("a runner never ends");
                    let input = read_input(&mut reader, input_bytes)?;
                    let ((unfinished, finished), interrupt) = (channel(), Arc::new(OnceLock::new()));
                    tasks
                        .send(Task { order, input, stream: stream.clone(), unfinished, interrupt: interrupt.clone() })
                        .ok();
                    running = Some(Running { finished, interrupt });
                    continue;
                }
            };
            assert!(guard.is_intact(), "a connection has overflowed its stack");
            reply.unwrap_or_else(Reply::Refused).write(&**stream)?;
        }
        Ok(())
    }

    fn run_units(&self, offers: &Sender<Offer>, ready: &Sender<Result<(), MachineError>>) {
        let mut program = &self.worker.programs[0];
        let first = program.prepare();
        ready.send(first.as_ref().map(|_| ()).map_err(Clone::clone)).ok();
        let mut prepared = Some(first);
        loop {
            let (tasks, next) = channel();
            offers.send(tasks).ok();
            let Ok(Task { order, input, stream, unfinished, interrupt }) = next.recv() else { continue };
            let result = with_wiped_stack(|| {
                self.worker.run(order, input, |wanted, unit, folder| {
                    if wanted.id() != program.id() {
                        // The old instance must return its memory before the new one takes it.
                        (program, prepared) = (wanted, None);
                    }
                    let instance =
                        prepared.get_or_insert_with(|| program.prepare()).as_mut().map_err(|error| error.clone())?;
                    interrupt.get_or_init(|| instance.interrupt());
                    instance.run(unit, folder)
                })
            });
            if result.unwrap_or_else(Reply::Refused).write(&*stream).is_err() {
                stream.shutdown(Shutdown::Both).ok();
            }
            drop((stream, unfinished));
            // Dropping the old instance first returns its memory to the reserve.
            drop(prepared);
            prepared = Some(program.prepare());
        }
    }
}

/// Waits for the first byte of a frame. Returns `false` if the connection has ended.
fn has_request(reader: &mut impl BufRead) -> bool {
    loop {
        match reader.fill_buf().map_err(|error| error.kind()) {
            Err(ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
            other => return other.is_ok_and(|bytes| !bytes.is_empty()),
        }
    }
}

fn read_input(reader: &mut impl Read, length: usize) -> io::Result<Vec<u8>> {
    let mut input = Vec::new();
    input.try_reserve_exact(length)?;
    if reader.take(length as u64).read_to_end(&mut input)? < length {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    Ok(input)
}
