//! The worker's side of the frames in `noria.work.worker_channel`.

use std::io::{self, BufWriter, Read, Write};

use noria_crypto::{Address, B256};
use noria_fetch::{FetchError, Page};
use noria_sandbox::Outcome;

use crate::pages::{PageOrder, SLOTS};
use crate::refusal::Refusal;
use crate::wrapping::WrappedKey;

const RUN: u8 = 1;
const DONE: u8 = 4;
const REFUSED: u8 = 6;
const FAILED: u8 = 9;
const QUOTE: u8 = 11;
const ADMIT: u8 = 12;
const FETCH: u8 = 13;
const RELAY: u8 = 14;
const PART_MAX: u32 = 256 << 20;
const FETCH_PART_MAX: u32 = 64 << 10;

/// A request from the host.
pub enum Request {
    Quote {
        miner: Address,
        genesis_root: B256,
        block_hash: B256,
    },
    Admit {
        job: u64,
        program: B256,
        wrapped: WrappedKey,
    },
    /// The input stays in the stream until there is memory for it.
    Run {
        order: Order,
        input_bytes: usize,
    },
    Fetch {
        slot: u8,
        order: PageOrder,
    },
    Relay {
        slot: u8,
        bytes: Vec<u8>,
    },
}

/// A unit without its input.
#[derive(Clone, Copy)]
pub struct Order {
    pub program: B256,
    pub job: u64,
    pub fuel_limit: u64,
}

impl Request {
    /// Reads a request. Returns `None` if the kind, the slot or the length of a part is wrong.
    pub fn read(from: &mut impl Read) -> io::Result<Option<Self>> {
        let [kind, slot] = array(from)?;
        let number = u64::from_be_bytes(array(from)?);
        let _other_and_seconds: [u8; 16] = array(from)?;
        let lengths = [array(from)?, array(from)?, array(from)?].map(u32::from_be_bytes);
        Ok(Some(match (kind, lengths) {
            (QUOTE, [20, 32, 32]) => Self::Quote {
                miner: Address::new(array(from)?),
                genesis_root: B256::new(array(from)?),
                block_hash: B256::new(array(from)?),
            },
            (ADMIT, [8, 32, 80]) => Self::Admit {
                job: u64::from_be_bytes(array(from)?),
                program: B256::new(array(from)?),
                wrapped: array(from)?,
            },
            (RUN, [32, 8, input_bytes @ 0..=PART_MAX]) => {
                let (program, job) = (B256::new(array(from)?), u64::from_be_bytes(array(from)?));
                Self::Run { order: Order { program, job, fuel_limit: number }, input_bytes: input_bytes as usize }
            }
            (FETCH, [name, request, roots]) if slot < SLOTS && name.max(request).max(roots) <= FETCH_PART_MAX => {
                let (name, request, extra_roots) = (part(from, name)?, part(from, request)?, part(from, roots)?);
                Self::Fetch { slot, order: PageOrder { name, request, extra_roots, clock: number } }
            }
            (RELAY, [length @ 0..=FETCH_PART_MAX, 0, 0]) => Self::Relay { slot, bytes: part(from, length)? },
            _ => return Ok(None),
        }))
    }
}

fn array<const N: usize>(from: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn part(from: &mut impl Read, length: u32) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length as usize];
    from.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// Everything that the worker can tell the host.
pub enum Reply {
    Quote {
        signer: Address,
        seal_key: [u8; 32],
        quote: Vec<u8>,
    },
    Admitted,
    Done {
        sealed: Outcome,
        signature: [u8; 65],
    },
    /// Bytes for the server of an unfinished fetch.
    Relay(Vec<u8>),
    Page {
        page: Page,
        signature: [u8; 65],
    },
    NoPage(FetchError),
    Refused(Refusal),
    /// The text is fixed, because an engine's message could quote a value from the unit.
    Failed(&'static str),
}

impl Reply {
    /// Sends the reply.
    pub fn write(&self, to: impl Write) -> io::Result<()> {
        match self {
            Self::Quote { signer, seal_key, quote } => write(to, QUOTE, 0, 0, [signer.as_slice(), seal_key, quote]),
            Self::Admitted => write(to, ADMIT, 0, 0, [&[], &[], &[]]),
            Self::Done { sealed, signature } => {
                write(to, DONE, sealed.status as u8, sealed.fuel, [&sealed.output, &sealed.log, signature])
            }
            Self::Relay(bytes) => write(to, FETCH, 0, 0, [bytes, &[], &[]]),
            Self::Page { page: Page { head, certificate, content }, signature } => {
                let times = [head.date, head.age_seconds, head.retry_seconds].map(u64::to_be_bytes).concat();
                let facts = [&head.status.to_be_bytes()[..], &times, &certificate.0].concat();
                write(to, FETCH, 1, 0, [&facts, content, signature])
            }
            Self::NoPage(why) => {
                write(to, REFUSED, 0, 0, [format!("page-{}", why.rule()).as_bytes(), why.to_string().as_bytes(), &[]])
            }
            Self::Refused(why) => write(to, REFUSED, 0, 0, [why.name().as_bytes(), why.to_string().as_bytes(), &[]]),
            Self::Failed(message) => write(to, FAILED, 0, 0, [&[], message.as_bytes(), &[]]),
        }
    }
}

fn write(to: impl Write, kind: u8, status: u8, number: u64, parts: [&[u8]; 3]) -> io::Result<()> {
    let mut to = BufWriter::with_capacity(32 << 10, to);
    to.write_all(&[kind, status])?;
    to.write_all(&number.to_be_bytes())?;
    // The running time stays zero: the worker does not measure it for the host.
    to.write_all(&[0; 16])?;
    for part in parts {
        to.write_all(&(part.len() as u32).to_be_bytes())?;
    }
    for part in parts {
        to.write_all(part)?;
    }
    to.flush()
}
