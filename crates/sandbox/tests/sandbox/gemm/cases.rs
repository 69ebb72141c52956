//! Generated products and their expected results. Only `std` is used, for the sake of `standalone.rs`.

use super::gemm::{Kernel, Product};

/// The value of [`digest`] on every machine. It is part of the chain's rules.
pub const DIGEST: u64 = 0xb9d0_2fe8_8859_b0f5;

/// SplitMix64.
pub struct Random(pub u64);

impl Random {
    fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, limit: usize) -> usize {
        self.bits() as usize % limit
    }

    /// A float near 1. A `scale` of 1 or 2 multiplies it by the largest float's root or by that float; -1 and -2 divide.
    /// `special` adds zeros, subnormal numbers, infinities and NaNs with payloads.
    fn float(&mut self, width: usize, scale: i64, special: bool) -> u64 {
        let (fraction_bits, bias) = if width == 8 { (52, 1023) } else { (23, 127) };
        let mut exponent = (bias + scale * (bias / 2) + self.below(6) as i64 - 4).clamp(0, 2 * bias);
        let mut fraction = self.bits() >> (64 - fraction_bits);
        if special && self.below(30) == 0 {
            exponent = [0, 2 * bias + 1][self.below(2)];
            fraction *= self.bits() % 2;
        }
        ((self.bits() % 2) << (8 * width - 1)) | ((exponent as u64) << fraction_bits) | fraction
    }
}

/// A call with its memory before and after.
pub struct Case {
    /// Bytes per element.
    pub width: usize,
    pub arguments: [u64; 8],
    pub before: Vec<u8>,
    pub after: Vec<u8>,
}

impl Case {
    /// The operands are in random order, at any alignment. One of them ends at the last byte of the memory.
    pub fn new(random: &mut Random, width: usize, [m, n, k]: [usize; 3], memory_min: usize) -> Self {
        let (scale, special) = ([0, 0, -1, 1][random.below(4)], random.below(3) == 0);
        let ldc = m + random.below(3);
        let alpha = random.float(width, 0, special);
        let mut floats = |count, scale| (0..count).map(|_| random.float(width, scale, special)).collect::<Vec<_>>();
        let rows: Vec<_> = (0..m).map(|_| floats(k, scale)).collect();
        let columns: Vec<_> = (0..n).map(|_| floats(k, scale)).collect();
        let mut c = floats(if m * n == 0 { 0 } else { ldc * (n - 1) + m }, 2 * scale);

        let bytes =
            |floats: &[u64]| floats.iter().flat_map(|bits| bits.to_le_bytes().into_iter().take(width)).collect();
        let operands: [Vec<u8>; 3] = [bytes(&interleaved(&rows)), bytes(&interleaved(&columns)), bytes(&c)];
        let mut before = vec![0xa5; memory_min.max(operands.concat().len() + 6)];
        let (mut addresses, mut end, last) = ([0; 3], before.len(), random.below(3));
        for index in (last..last + 3).map(|index| index % 3) {
            addresses[index] = end - operands[index].len();
            before[addresses[index]..end].copy_from_slice(&operands[index]);
            end = addresses[index] - random.below(3);
        }

        for (j, column) in columns.iter().enumerate() {
            for (i, row) in rows.iter().enumerate() {
                let sum = row.iter().zip(column).fold(0, |sum, (x, y)| fma(width, [*x, *y, sum]));
                c[i + j * ldc] = fma(width, [alpha, sum, c[i + j * ldc]]);
            }
        }
        let mut after = before.clone();
        after[addresses[2]..][..c.len() * width].copy_from_slice(&bytes(&c));
        let [a, b, c] = addresses;
        let mut arguments = [m, n, k, 0, a, b, c, ldc].map(|argument| argument as u64);
        arguments[3] = if width == 4 { alpha | (random.bits() << 32) } else { alpha };
        Self { width, arguments, before, after }
    }

    /// Asserts that both kernels change the memory as expected, and nothing else.
    pub fn check(&self) {
        for kernel in [Kernel::Plain, Kernel::Vector] {
            let mut memory = self.before.clone();
            match self.width {
                8 => Product::<f64>::new(&mut memory, self.arguments).expect("valid").compute(kernel),
                _ => Product::<f32>::new(&mut memory, self.arguments).expect("valid").compute(kernel),
            }
            assert!(memory == self.after, "{kernel:?} differs for width {} and {:?}", self.width, self.arguments);
        }
    }
}

fn interleaved(lines: &[Vec<u64>]) -> Vec<u64> {
    lines
        .chunks(2)
        .flat_map(|pair| (0..pair[0].len()).flat_map(move |l| pair.iter().map(move |line| line[l])))
        .collect()
}

fn fma(width: usize, operands: [u64; 3]) -> u64 {
    if width == 8 {
        let [x, y, z] = operands.map(f64::from_bits);
        Some(x.mul_add(y, z)).filter(|sum| !sum.is_nan()).map_or(0x7ff8 << 48, f64::to_bits)
    } else {
        let [x, y, z] = operands.map(|bits| f32::from_bits(bits as u32));
        Some(x.mul_add(y, z)).filter(|sum| !sum.is_nan()).map_or(0x7fc0 << 16, f32::to_bits).into()
    }
}

/// Checks every shape of a tile's edge, and products of several blocks. Returns the FNV-1a hash of the results.
pub fn digest() -> u64 {
    let mut random = Random(1);
    let edges = (0..35).flat_map(|m| (0..31).map(move |n| [m, n, (m + 3 * n) % 11]));
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for sizes in edges.chain([[17, 3, 4096], [35, 25, 1400], [128, 30, 120]]) {
        for width in [4, 8] {
            let case = Case::new(&mut random, width, sizes, 0);
            case.check();
            hash = case.after.iter().fold(hash, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3));
        }
    }
    hash
}

/// Checks subnormal sums just short of a tie, which go wrong if an `f32` operation is emulated in `f64` and rounded twice.
pub fn check_single_rounding() {
    for (sign, addend) in [(0, 0x0040_0001), (1, 0x0040_0001), (0, 0x0001_0003), (1, 0x807f_ffff_u32)] {
        // 2⁻⁷⁵ (1 + 2⁻²³) · 2⁻⁷⁵ (1 − 2⁻²³) is slightly less than half of the addend's last bit.
        let (alpha, a) = ((sign << 31) | 0x1a00_0001, 0x19ff_fffe);
        let before = [a, 1_f32.to_bits(), addend].map(u32::to_le_bytes).concat();
        Case { width: 4, arguments: [1, 1, 1, alpha, 0, 4, 8, 1], after: before.clone(), before }.check();
    }
}
