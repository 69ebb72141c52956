//! The blobs that a program names in its custom section `noria.blobs`: a model and small files.
//!
//! The section is a sequence of entries `name length (u8) ‖ name ‖ blob id ‖ size (u64, little-endian)`. It has this
//! meaning only in a module that imports `noria.model_step`. No earlier release runs such a module, so a program that
//! uses the section's name for something else keeps its results.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use noria_crypto::B256;
use noria_inference::MODEL_BYTES_MAX;
use wasmparser::{BinaryReaderError, Parser, Payload};

use crate::profile::features;
use crate::wasi::{Files, Function};
use crate::weights::{Mapping, Weights, open_regular};
use crate::{LoadError, MachineError, ProfileError, blob_id};

const SECTION: &str = "noria.blobs";
/// The name of the blob that holds the weights. It is not a file of the guest.
const MODEL: &str = "model";
const BLOBS_MAX: usize = 16;
/// Maximum total size of the other blobs, which each worker copies.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// An entry of the section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attachment {
    /// `model`, or the name of a file in the guest's root directory.
    pub name: String,
    /// The blob id.
    pub id: B256,
    /// The blob's length in bytes.
    pub size: u64,
}

/// Returns a module's blobs. It validates only the section, and reads other programs only as far as their imports.
///
/// # Errors
/// [`LoadError`] if the module imports `noria.model_step`, and its section is malformed or exceeds a limit.
pub fn attachments(module: &[u8]) -> Result<Vec<Attachment>, LoadError> {
    // Validation gives a better message for a module whose imports are unreadable.
    if !imports_model_step(module).unwrap_or(false) {
        return Ok(Vec::new());
    }
    let mut found = None;
    for payload in payloads(module) {
        if let Payload::CustomSection(section) = payload.map_err(|error| ProfileError::of_parser(&error, None))?
            && section.name() == SECTION
            && found.replace(section.data()).is_some()
        {
            return Err(invalid("it appears twice"));
        }
    }
    parse(found.unwrap_or_default())
}

fn payloads(module: &[u8]) -> impl Iterator<Item = Result<Payload<'_>, BinaryReaderError>> {
    let mut parser = Parser::new(0);
    parser.set_features(features());
    parser.parse_all(module)
}

fn imports_model_step(module: &[u8]) -> Result<bool, BinaryReaderError> {
    for payload in payloads(module) {
        match payload? {
            Payload::Version { .. } | Payload::CustomSection(_) | Payload::TypeSection(_) => {}
            Payload::ImportSection(section) => {
                for import in section.into_imports() {
                    let import = import?;
                    if Function::find(import.module, import.name) == Some(Function::ModelStep) {
                        return Ok(true);
                    }
                }
            }
            _ => break,
        }
    }
    Ok(false)
}

fn parse(mut section: &[u8]) -> Result<Vec<Attachment>, LoadError> {
    let (mut blobs, mut file_bytes) = (Vec::<Attachment>::new(), 0_u64);
    while !section.is_empty() {
        let blob = take_entry(&mut section).ok_or_else(|| invalid("an entry is cut short"))?;
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
        if matches!(&*blob.name, "" | "." | "..") || !blob.name.chars().all(is_allowed) {
            return Err(invalid("a name is not a file name of letters, digits, `.`, `_` and `-`"));
        }
        if blobs.iter().any(|other| other.name == blob.name) {
            return Err(invalid(&format!("two blobs are named {}", blob.name)));
        }
        if blob.name != MODEL {
            file_bytes = file_bytes.saturating_add(blob.size);
        }
        if blobs.len() == BLOBS_MAX || blob.size > MODEL_BYTES_MAX as u64 || file_bytes > FILE_BYTES_MAX {
            return Err(invalid("the limits are 16 blobs, 8 GiB for the model and 64 MiB for all others"));
        }
        blobs.push(blob);
    }
    Ok(blobs)
}

fn take_entry(section: &mut &[u8]) -> Option<Attachment> {
    let (length, rest) = section.split_first()?;
    let (name, rest) = rest.split_at_checked(usize::from(*length))?;
    let (id, rest) = rest.split_first_chunk()?;
    let (size, rest) = rest.split_first_chunk()?;
    *section = rest;
    Some(Attachment { name: String::from_utf8_lossy(name).into(), id: B256::new(*id), size: u64::from_le_bytes(*size) })
}

fn invalid(reason: &str) -> LoadError {
    LoadError::Blobs(format!("invalid section {SECTION}: {reason}; build the program again"))
}

/// Opens and verifies a program's blobs. Each is a file in `folder` whose name is its id in hexadecimal.
pub(crate) fn open(program: &B256, blobs: &[Attachment], folder: &Path) -> Result<Files, LoadError> {
    let (mut files, mut weights) = (Vec::new(), None);
    for blob in blobs {
        let path = folder.join(format!("{:x}", blob.id));
        let unusable = |error: io::Error| {
            let (name, path) = (&blob.name, path.display());
            MachineError::Blob(format!(
                "cannot use the {name} blob {path}: {error}; run: noria model install {program}"
            ))
        };
        let file = blob.open(&path).map_err(unusable)?;
        if blob.name == MODEL {
            let mapping = Mapping::new(file).and_then(|mapping| blob.verify(mapping)).map_err(unusable)?;
            weights = Some(Weights::new(mapping).map_err(|error| LoadError::Blobs(error.to_string()))?);
        } else {
            let mut bytes = Vec::new();
            file.take(blob.size).read_to_end(&mut bytes).map_err(unusable)?;
            files.push((blob.name.clone(), Arc::from(blob.verify(bytes).map_err(unusable)?)));
        }
    }
    let mut files = Files::new(files).map_err(|error| LoadError::Blobs(error.to_string()))?;
    files.weights = weights;
    Ok(files)
}

impl Attachment {
    fn open(&self, path: &Path) -> io::Result<File> {
        let file = open_regular(path)?;
        match file.metadata()?.len() {
            size if size == self.size => Ok(file),
            size => Err(io::Error::other(format!("it has {size} bytes instead of {}", self.size))),
        }
    }

    fn verify<T: AsRef<[u8]>>(&self, bytes: T) -> io::Result<T> {
        if blob_id(bytes.as_ref()) == self.id { Ok(bytes) } else { Err(io::Error::other("it does not match its id")) }
    }
}
