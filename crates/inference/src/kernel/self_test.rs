//! Test vectors. A miner with a faulty kernel would sign invalid results, so none is chosen without them.

use super::plain::{self, BLOCK_BYTES, Block, COLUMNS, Input, ROWS, Sums};

const BLOCKS: usize = 5;
/// Two full groups of any kernel, and one more vector.
const VECTORS: usize = 17;

/// Whether `multiply` agrees with the plain loops for each number of vectors, on random and extreme values.
pub fn passes(mut seed: u64, multiply: &impl Fn(&[Block], &[Input], &mut [Sums])) -> bool {
    let mut random = || {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) as i32
    };
    // Matrices have large scales, and attention has large inputs.
    [(255, 2047), (1, 32767)].into_iter().all(|(scale_max, input_max)| {
        let mut blocks = [[0; BLOCK_BYTES]; BLOCKS];
        let extreme_row = random() as usize % ROWS;
        for block in &mut blocks {
            block.fill_with(|| random() as u8);
            block[..ROWS].fill_with(|| random() as u8 & scale_max);
            block[extreme_row] = scale_max;
            (0..COLUMNS).for_each(|column| block[plain::offset(extreme_row, column)] = i8::MIN as u8);
        }
        (1..=VECTORS).all(|count| {
            [None, Some(input_max), Some(-input_max)].into_iter().all(|extreme| {
                let inputs = &mut [[0; COLUMNS]; BLOCKS * VECTORS][..BLOCKS * count];
                let input = || extreme.unwrap_or_else(|| random() % (2 * input_max + 1) - input_max) as i16;
                inputs.as_flattened_mut().fill_with(input);
                let [mut expected, mut found] = [[Sums([-1; ROWS]); VECTORS]; 2];
                plain::multiply(&blocks, inputs, &mut expected[..count]);
                multiply(&blocks, inputs, &mut found[..count]);
                found == expected
            })
        })
    })
}
