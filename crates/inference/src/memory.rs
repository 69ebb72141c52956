//! Buffers whose size a model chooses, so that their allocation may fail.

use crate::StepError;

/// Returns the first `length` items of `buffer`, which first grows with copies of `item` if it is shorter.
pub fn grown<T: Clone>(buffer: &mut Vec<T>, length: usize, item: T) -> Result<&mut [T], StepError> {
    if buffer.capacity() < length {
        // Doubling could reserve twice the limit of the cache.
        buffer.try_reserve_exact(length + buffer.len() / 4 - buffer.len()).map_err(|_| StepError::OutOfMemory)?;
    }
    if buffer.len() < length {
        buffer.resize(length, item);
    }
    Ok(&mut buffer[..length])
}

pub fn copied<T: Clone>(items: &[T]) -> Result<Vec<T>, StepError> {
    let mut copy = Vec::new();
    copy.try_reserve_exact(items.len()).map_err(|_| StepError::OutOfMemory)?;
    copy.extend_from_slice(items);
    Ok(copy)
}
