//! Encrypts a unit's input, output and log with keys derived from its job key.
//!
//! Every nonce is zero. A part's key is used once, because its id is random. The key of an output or a log is used
//! again only by another run of the same unit, which has the same text. If a faulty machine produced another text,
//! AES-GCM-SIV would reveal only that the two differ.

use std::ops::Range;
use std::sync::Arc;

use aes_gcm_siv::{AeadInOut, Aes256GcmSiv, KeyInit, Nonce};
use hkdf::Hkdf;
use noria_crypto::B256;
use noria_sandbox::wasi::{Folder, InvalidManifest};
use noria_sandbox::{Unit, blob_id, unit_id};
use sha2::Sha256;
use zeroize::Zeroizing;

use crate::secrets::{random, wipe};

/// The most data in a part or an output. With padding it still fits in a blob of 64 MiB.
pub const DATA_MAX: usize = 62 << 20;
/// The most parts of a unit, including the closing part.
pub const PARTS_MAX: usize = 16;
/// The size of a closing part.
pub const CLOSING_BYTES: usize = HEADER_BYTES + TAG_BYTES;

const ID_BYTES: usize = 16;
const HEADER_BYTES: usize = ID_BYTES + 4;
const SIZE_BYTES: usize = 8;
const TAG_BYTES: usize = 16;
const TEXT_MIN: usize = 4096;
/// The first byte of a folder's text. An enclave that knows no folders reads an impossible size, and refuses the unit.
const FOLDER_MARK: u8 = 1;

/// The reason why bytes cannot be sealed or unsealed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    /// The data exceeds [`DATA_MAX`].
    #[error("cannot seal {0} bytes, because the limit is 62 MiB; split the work")]
    TooLarge(usize),
    /// The lengths or the padding are wrong.
    #[error("the bytes are not in the sealed format: they are cut short or were never sealed")]
    Malformed,
    /// Authentication failed.
    #[error("the job key does not open these bytes: they were changed, or belong to another job or unit")]
    Forged,
    /// The sealed folder is authentic, but invalid.
    #[error(transparent)]
    Folder(#[from] InvalidManifest),
    /// The enclave's public key has the wrong length or a low order.
    #[error("the enclave's seal key is not a usable X25519 key; choose another miner")]
    SealKey,
}

/// A text that a unit writes.
#[derive(Clone, Copy, Debug)]
pub enum Stream {
    /// Its standard output.
    Output,
    /// Its standard error.
    Log,
}

/// The secret of one job. It is on the heap, so that moves leave no copies, and is erased when dropped.
pub struct JobKey(Box<Zeroizing<[u8; 32]>>);

impl JobKey {
    /// Takes 32 uniformly random bytes.
    #[must_use]
    pub fn new(secret: &[u8; 32]) -> Self {
        Self(Box::new(Zeroizing::new(*secret)))
    }

    pub(crate) fn secret(&self) -> &[u8; 32] {
        &self.0
    }

    /// Identifies the key. The time that a comparison of fingerprints takes reveals nothing about the keys.
    pub(crate) fn fingerprint(&self) -> [u8; 32] {
        *self.derive(b"fingerprint", &[])
    }

    /// Seals `data` into `part`, bound to the sealed parts that precede it. Only the first part can be a folder,
    /// whose data has the format of [`Folder::unpack`].
    ///
    /// # Panics
    /// If `part` does not have the size that [`part_bytes`] returns.
    pub fn seal_part(&self, data: &[u8], preceding: &[impl AsRef<[u8]>], is_folder: bool, part: &mut [u8]) {
        assert_eq!(Ok(part.len()), part_bytes(data.len()));
        pad(data, &mut part[HEADER_BYTES..]);
        if is_folder {
            part[HEADER_BYTES] = FOLDER_MARK;
        }
        self.encrypt_part(&hash_of(preceding), part);
    }

    /// Returns the part that ends a unit and authenticates its other parts and its fuel limit.
    #[must_use]
    pub fn closing_part(&self, preceding: &[impl AsRef<[u8]>], fuel_limit: u64) -> [u8; CLOSING_BYTES] {
        let mut part = [0; CLOSING_BYTES];
        self.encrypt_part(&closing_context(&hash_of(preceding), fuel_limit), &mut part);
        part
    }

    /// Seals an output or a log. Equal arguments give equal bytes.
    #[must_use]
    pub fn seal(&self, stream: Stream, unit_id: &B256, data: &[u8]) -> Vec<u8> {
        let mut sealed = vec![0; text_bytes(data.len()) + TAG_BYTES];
        pad(data, &mut sealed);
        encrypt(&self.stream_key(stream, unit_id), &[], &mut sealed);
        sealed
    }

    /// Reverses [`seal`](Self::seal).
    ///
    /// # Errors
    /// [`SealError`] unless this key has sealed these bytes for this stream and unit.
    pub fn unseal(&self, stream: Stream, unit_id: &B256, mut sealed: Vec<u8>) -> Result<Vec<u8>, SealError> {
        let size = data_bytes(decrypt(&self.stream_key(stream, unit_id), &[], &mut sealed)?)?;
        sealed.copy_within(SIZE_BYTES..SIZE_BYTES + size, 0);
        sealed.truncate(size);
        Ok(sealed)
    }

    fn encrypt_part(&self, context: &[u8], part: &mut [u8]) {
        let (header, body) = part.split_at_mut(HEADER_BYTES);
        header[..ID_BYTES].copy_from_slice(&*random::<ID_BYTES>());
        header[ID_BYTES..].copy_from_slice(&(body.len() as u32).to_be_bytes());
        encrypt(&self.derive(b"part", &header[..ID_BYTES]), context, body);
    }

    fn decrypt_part<'a>(&self, context: &[u8], part: &'a mut [u8]) -> Result<&'a mut [u8], SealError> {
        let (header, body) = part.split_at_mut(HEADER_BYTES);
        decrypt(&self.derive(b"part", &header[..ID_BYTES]), context, body)
    }

    fn stream_key(&self, stream: Stream, unit_id: &B256) -> Zeroizing<[u8; 32]> {
        match stream {
            Stream::Output => self.derive(b"output", &unit_id.0),
            Stream::Log => self.derive(b"log", &unit_id.0),
        }
    }

    fn derive(&self, label: &[u8], id: &[u8]) -> Zeroizing<[u8; 32]> {
        let mut key = Zeroizing::new([0; 32]);
        let hkdf = Hkdf::<Sha256>::new(None, self.secret());
        hkdf.expand_multi_info(&[label, id], &mut *key).expect("HKDF can give 32 bytes");
        key
    }
}

/// A unit whose input has been split into sealed parts, which needs no key.
pub struct SealedUnit {
    id: B256,
    program: B256,
    fuel_limit: u64,
    input: Vec<u8>,
    /// The position of each part before the closing part, and the hash of all bytes before it.
    parts: Vec<(Range<usize>, [u8; 32])>,
    closing: [u8; CLOSING_BYTES],
    closing_context: Vec<u8>,
}

impl SealedUnit {
    /// Splits the joined parts of a unit.
    ///
    /// # Errors
    /// [`SealError::Malformed`] unless `input` is at most [`PARTS_MAX`] parts, of which the last has no text.
    pub fn parse(program: B256, input: Vec<u8>, fuel_limit: u64) -> Result<Self, SealError> {
        let (body, &closing) = input.split_last_chunk::<CLOSING_BYTES>().ok_or(SealError::Malformed)?;
        // No tag covers this length. If it could vary, the host could give one unit many ids.
        if first_part(&closing).is_none_or(|part| part.len() != CLOSING_BYTES) {
            return Err(SealError::Malformed);
        }
        let (mut parts, mut hasher, mut start) = (Vec::new(), blake3::Hasher::new(), 0);
        while start < body.len() {
            let part =
                first_part(&body[start..]).filter(|_| parts.len() + 1 < PARTS_MAX).ok_or(SealError::Malformed)?;
            parts.push((start..start + part.len(), hasher.finalize().into()));
            hasher.update(part);
            start += part.len();
        }
        let closing_context = closing_context(hasher.finalize().as_bytes(), fuel_limit);
        let id = unit_id(&program, &blob_id(&input), fuel_limit);
        Ok(Self { id, program, fuel_limit, input, parts, closing, closing_context })
    }

    /// The unit id, which covers the sealed bytes.
    #[must_use]
    pub fn id(&self) -> B256 {
        self.id
    }

    pub(crate) fn program(&self) -> B256 {
        self.program
    }

    /// Whether the holder of `key` ordered exactly this input and fuel limit. The cost does not depend on the size.
    #[must_use]
    pub fn is_closed_by(&self, key: &JobKey) -> bool {
        let mut closing = self.closing;
        key.decrypt_part(&self.closing_context, &mut closing).is_ok()
    }

    /// Decrypts and joins the parts. A folder is not part of the input.
    pub(crate) fn open(mut self, key: &JobKey) -> Result<(Unit, Option<Folder>), SealError> {
        if !self.is_closed_by(key) {
            return Err(SealError::Forged);
        }
        let (mut joined, mut folder) = (0, None);
        for (part, context) in &self.parts {
            let text = key.decrypt_part(context, &mut self.input[part.clone()])?;
            if part.start == 0 && text.first() == Some(&FOLDER_MARK) {
                text[0] = 0;
                let size = data_bytes(text)?;
                folder = Some(Folder::unpack(Zeroizing::new(text[SIZE_BYTES..][..size].to_vec()))?);
                continue;
            }
            let size = data_bytes(text)?;
            let start = part.start + HEADER_BYTES + SIZE_BYTES;
            self.input.copy_within(start..start + size, joined);
            joined += size;
        }
        let unit = Unit {
            program_id: self.program,
            input: Arc::from(&self.input[..joined]),
            fuel_limit: self.fuel_limit,
            seed: Some(B256::new(*key.derive(b"seed", &self.id.0))),
        };
        Ok((unit, folder))
    }
}

impl Drop for SealedUnit {
    fn drop(&mut self) {
        // `open` decrypts in place.
        wipe(&mut self.input);
    }
}

/// The size of the sealed part for `size` bytes of data.
///
/// # Errors
/// [`SealError::TooLarge`] above [`DATA_MAX`].
pub fn part_bytes(size: usize) -> Result<usize, SealError> {
    if size > DATA_MAX {
        return Err(SealError::TooLarge(size));
    }
    Ok(HEADER_BYTES + text_bytes(size) + TAG_BYTES)
}

fn first_part(bytes: &[u8]) -> Option<&[u8]> {
    let length = u32::from_be_bytes(*bytes.get(ID_BYTES..)?.first_chunk()?);
    bytes.get(..HEADER_BYTES.checked_add(length as usize)?)
}

fn hash_of(parts: &[impl AsRef<[u8]>]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(part.as_ref());
    }
    hasher.finalize().into()
}

fn closing_context(preceding: &[u8; 32], fuel_limit: u64) -> Vec<u8> {
    [&preceding[..], b"end", &fuel_limit.to_be_bytes()].concat()
}

/// Padmé (Nikitin et al., 2019): a length keeps only as many bits after its first as its exponent has.
fn text_bytes(size: usize) -> usize {
    let length = (SIZE_BYTES + size).max(TEXT_MIN);
    let exponent = length.ilog2();
    length.next_multiple_of(1 << (exponent - exponent.ilog2() - 1))
}

fn pad(data: &[u8], text: &mut [u8]) {
    let (used, padding) = text.split_at_mut(SIZE_BYTES + data.len());
    used[..SIZE_BYTES].copy_from_slice(&(data.len() as u64).to_be_bytes());
    used[SIZE_BYTES..].copy_from_slice(data);
    padding.fill(0);
}

/// The size of the data in a padded text.
fn data_bytes(text: &[u8]) -> Result<usize, SealError> {
    let size = text.first_chunk().and_then(|size| usize::try_from(u64::from_be_bytes(*size)).ok());
    size.filter(|&size| size <= DATA_MAX && text_bytes(size) == text.len()).ok_or(SealError::Malformed)
}

/// Encrypts in place. The last bytes of `buffer` receive the tag.
fn encrypt(key: &[u8; 32], context: &[u8], buffer: &mut [u8]) {
    let (text, tag) = buffer.split_at_mut(buffer.len() - TAG_BYTES);
    let made = Aes256GcmSiv::new(key.into()).encrypt_inout_detached(&Nonce::default(), context, text.into());
    tag.copy_from_slice(&made.expect("a text is shorter than 64 GiB"));
}

fn decrypt<'a>(key: &[u8; 32], context: &[u8], buffer: &'a mut [u8]) -> Result<&'a mut [u8], SealError> {
    let (text, tag) = buffer.split_last_chunk_mut::<TAG_BYTES>().ok_or(SealError::Malformed)?;
    Aes256GcmSiv::new(key.into())
        .decrypt_inout_detached(&Nonce::default(), context, (&mut *text).into(), (&*tag).into())
        .map_err(|_| SealError::Forged)?;
    Ok(text)
}
