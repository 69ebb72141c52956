//! Reading untrusted RLP lists without allocating, and writing lists and words.

use alloy_primitives::{B256, U256};
use alloy_rlp::{Decodable, Encodable, Header};

use crate::errors::BlockError;

impl From<alloy_rlp::Error> for BlockError {
    fn from(error: alloy_rlp::Error) -> Self {
        Self::invalid("encoding", format!("invalid encoding: {error}"))
    }
}

/// The unread items of an RLP list.
#[derive(Debug, Clone, Copy)]
pub struct Fields<'a>(pub &'a [u8]);

impl<'a> Fields<'a> {
    /// The items of a list that fills `rlp`.
    pub fn of(rlp: &'a [u8]) -> alloy_rlp::Result<Self> {
        let mut outer = Self(rlp);
        let fields = outer.list()?;
        outer.end()?;
        Ok(fields)
    }

    pub fn value<T: Decodable>(&mut self) -> alloy_rlp::Result<T> {
        T::decode(&mut self.0)
    }

    pub fn string(&mut self) -> alloy_rlp::Result<&'a [u8]> {
        Header::decode_bytes(&mut self.0, false)
    }

    pub fn list(&mut self) -> alloy_rlp::Result<Self> {
        Header::decode_bytes(&mut self.0, true).map(Self)
    }

    pub fn end(self) -> alloy_rlp::Result<()> {
        if self.0.is_empty() { Ok(()) } else { Err(alloy_rlp::Error::Custom("bytes after the end")) }
    }

    /// Decodes the item that follows `index` strings.
    pub fn at<T: Decodable>(mut self, index: usize) -> alloy_rlp::Result<T> {
        for _ in 0..index {
            self.string()?;
        }
        self.value()
    }

    /// The strings of the list, but at most `most`.
    pub fn strings(mut self, most: u64) -> alloy_rlp::Result<Vec<&'a [u8]>> {
        let mut strings = Vec::new();
        while !self.0.is_empty() && (strings.len() as u64) < most {
            strings.push(self.string()?);
        }
        Ok(strings)
    }
}

/// Encodes an RLP list of different types.
pub fn list(items: &[&dyn Encodable]) -> Vec<u8> {
    let mut out = Vec::new();
    Header { list: true, payload_length: items.iter().map(|item| item.length()).sum() }.encode(&mut out);
    items.iter().for_each(|item| item.encode(&mut out));
    out
}

/// A number as an ABI word.
pub fn word(number: impl Into<u128>) -> B256 {
    U256::from(number.into()).into()
}

/// `abi.encode` of words.
pub fn join(words: &[B256]) -> Vec<u8> {
    words.iter().map(|word| word.0).collect::<Vec<_>>().into_flattened()
}
