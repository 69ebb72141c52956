//! The exponential and logistic functions, tabulated without floating point.

const ONE: u128 = 1 << 62;

/// log₂ e with 24 fraction bits.
pub const LOG2_E: u128 = 24_204_406;

/// 65535 · 2^(−i / 256), rounded.
pub static EXPONENTIAL: [u16; 256] = {
    const RATIO: u128 = 4_599_216_278_082_138_665; // 2^(−1 / 256)
    let (mut table, mut power, mut index) = ([0; 256], ONE, 0);
    while index < table.len() {
        table[index] = ((65535 * power + ONE / 2) / ONE) as u16;
        power = power * RATIO / ONE;
        index += 1;
    }
    table
};

/// The index of zero in [`LOGISTIC`].
pub const MIDDLE: usize = 16 * 256;

/// 32768 / (1 + e^(−x)), rounded, for x from −16 to 16 in steps of 1 / 256.
pub static LOGISTIC: [u16; 2 * MIDDLE + 1] = {
    const RATIO: u128 = 4_593_706_758_521_714_574; // e^(−1 / 256)
    let (mut table, mut power, mut index) = ([0; 2 * MIDDLE + 1], ONE, 0);
    while index <= MIDDLE {
        let value = ((32768 * ONE + (ONE + power) / 2) / (ONE + power)) as u16;
        table[MIDDLE + index] = value;
        table[MIDDLE - index] = 32768 - value;
        power = power * RATIO / ONE;
        index += 1;
    }
    table
};
