//! Quantises a model. It uses only operations that IEEE 754 defines exactly, so every machine writes the same blob.

use crate::arithmetic::{Factor, INPUT_MAX, ROTARY_BITS, WEIGHT_MAX};
use crate::kernel::{BLOCK_BYTES, COLUMNS, ROWS, offset};
use crate::matrix::{FACTOR_BYTES, tile_bytes};
use crate::{InvalidModel, Plan, Tensor};

/// The largest factor allows a little more.
const MAGNITUDE_MAX: f32 = 4000.0;
const PART_BYTES: usize = 8 << 20;

/// Passes a model's blob to `write` in parts. `values` supplies each of [`Plan::tensors`] once, row by row.
pub fn encode<E: From<InvalidModel>>(
    plan: &Plan,
    mut values: impl FnMut(Tensor) -> Result<Vec<f32>, E>,
    mut write: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    plan.check()?;
    let mut part = Vec::new();
    plan.write(&mut part);
    for (tensor, rows, columns) in plan.tensors() {
        let values = values(tensor)?;
        check(tensor, &values, rows * columns)?;
        let fixed = |bits: u32| values.iter().map(move |value| nearest(f64::from(*value) * f64::from(1 << bits)));
        if tensor == Tensor::Rotary {
            part.extend(fixed(ROTARY_BITS).flat_map(|value| (value as i16).to_le_bytes()));
        } else if let Some(bits) = tensor.vector_bits() {
            part.extend(fixed(bits).flat_map(i32::to_le_bytes));
        } else {
            for tile in values.chunks(ROWS * columns) {
                if part.len() >= PART_BYTES {
                    write(&part)?;
                    part.clear();
                }
                let start = part.len();
                part.resize(start + tile_bytes(columns), 0);
                for (row, values) in tile.chunks(columns).enumerate() {
                    write_row(values, row, &mut part[start..]);
                }
            }
        }
    }
    write(&part)
}

fn check(tensor: Tensor, values: &[f32], expected: usize) -> Result<(), InvalidModel> {
    let limit = if tensor == Tensor::Rotary { 1.99 } else { MAGNITUDE_MAX };
    let fault = if values.len() != expected {
        format!("{} values instead of {expected}", values.len())
    } else if let Some(value) = values.iter().find(|value| !(-limit..=limit).contains(*value)) {
        format!("the value {value}, which is not within ±{limit}")
    } else {
        return Ok(());
    };
    Err(InvalidModel(format!("the model's tensor {tensor:?} has {fault}; use another file")))
}

fn write_row(values: &[f32], row: usize, tile: &mut [u8]) {
    let (factors, blocks) = tile.split_at_mut(FACTOR_BYTES);
    let wanted = peak(values) / f64::from(WEIGHT_MAX * 255 * INPUT_MAX);
    let (mut exponent, mut power) = (0, f64::from(1 << Factor::SHIFT_MIN));
    while exponent + 1 < Factor::EXPONENTS && wanted * power * 2.0 <= 65535.0 {
        (exponent, power) = (exponent + 1, power * 2.0);
    }
    let mantissa = (wanted * power).ceil().max(1.0);
    factors[4 * row..][..4].copy_from_slice([mantissa as u16, exponent].map(u16::to_le_bytes).as_flattened());
    let unit = mantissa / power * f64::from(INPUT_MAX);
    for (block, values) in blocks.chunks_exact_mut(BLOCK_BYTES).zip(values.chunks_exact(COLUMNS)) {
        let scale = (peak(values) / (unit * f64::from(WEIGHT_MAX))).ceil().clamp(1.0, 255.0);
        block[row] = scale as u8;
        let inverse = 1.0 / (unit * scale);
        for (column, value) in values.iter().enumerate() {
            block[offset(row, column)] = nearest(f64::from(*value) * inverse) as u8;
        }
    }
}

fn peak(values: &[f32]) -> f64 {
    f32::from_bits(values.iter().fold(0, |peak, value| value.abs().to_bits().max(peak))).into()
}

/// Rounds halves to even: the addition leaves the integer in the low bits.
fn nearest(value: f64) -> i32 {
    (value + (3_u64 << 51) as f64).to_bits() as i32
}
