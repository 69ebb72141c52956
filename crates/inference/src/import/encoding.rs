//! The number formats of GGUF and safetensors files.

/// A format of stored weights. The quantised formats hold blocks of 32 weights with a common scale, or of 256
/// with a scale for each group of 32 or 16.
#[derive(Clone, Copy)]
pub enum Encoding {
    F32,
    F16,
    Bf16,
    Q8_0,
    Q4_0,
    Q4_1,
    Q5_0,
    Q5_1,
    Q4K,
    Q5K,
    Q6K,
}

impl Encoding {
    pub fn named(name: &str) -> Option<Self> {
        Some(match name {
            "F32" => Self::F32,
            "F16" => Self::F16,
            "BF16" => Self::Bf16,
            "Q8_0" => Self::Q8_0,
            "Q4_0" => Self::Q4_0,
            "Q4_1" => Self::Q4_1,
            "Q5_0" => Self::Q5_0,
            "Q5_1" => Self::Q5_1,
            "Q4_K" => Self::Q4K,
            "Q5_K" => Self::Q5K,
            "Q6_K" => Self::Q6K,
            _ => return None,
        })
    }

    /// Returns the weights of all complete blocks.
    pub fn decode(self, data: &[u8]) -> Vec<f32> {
        match self {
            Self::F32 => blocks(data, |bytes| [f32::from_le_bytes(bytes)]),
            Self::F16 => blocks(data, |[low, high]| [half(low, high)]),
            Self::Bf16 => blocks(data, |[low, high]| [f32::from_le_bytes([0, 0, low, high])]),
            Self::Q8_0 => blocks(data, |[low, high, weights @ ..]: [u8; 34]| {
                let scale = half(low, high);
                weights.map(|weight| f32::from(weight as i8) * scale)
            }),
            Self::Q4_0 => blocks(data, |[low, high, weights @ ..]: [u8; 18]| {
                let scale = half(low, high);
                nibbles(weights).map(|weight| (weight - 8.0) * scale)
            }),
            Self::Q4_1 => blocks(data, |[low, high, least_low, least_high, weights @ ..]: [u8; 20]| {
                let (scale, least) = (half(low, high), half(least_low, least_high));
                nibbles(weights).map(|weight| weight * scale + least)
            }),
            Self::Q5_0 => blocks(data, |[low, high, weights @ ..]: [u8; 22]| {
                let scale = half(low, high);
                five_bits(weights).map(|weight| (weight - 16.0) * scale)
            }),
            Self::Q5_1 => blocks(data, |[low, high, least_low, least_high, weights @ ..]: [u8; 24]| {
                let (scale, least) = (half(low, high), half(least_low, least_high));
                five_bits(weights).map(|weight| weight * scale + least)
            }),
            Self::Q4K => blocks(data, |bytes: [u8; 144]| eight_groups(&bytes[..16], &[0; 32], &bytes[16..])),
            Self::Q5K => blocks(data, |bytes: [u8; 176]| eight_groups(&bytes[..16], &bytes[16..48], &bytes[48..])),
            Self::Q6K => blocks(data, sixteen_groups),
        }
    }
}

fn blocks<const BYTES: usize, const WEIGHTS: usize>(
    data: &[u8],
    decode: impl Fn([u8; BYTES]) -> [f32; WEIGHTS],
) -> Vec<f32> {
    data.as_chunks().0.iter().copied().map(decode).collect::<Vec<_>>().into_flattened()
}

/// The low halves of all bytes come first.
fn nibbles(bytes: [u8; 16]) -> [f32; 32] {
    std::array::from_fn(|index| f32::from((bytes[index % 16] >> (index / 16 * 4)) & 15))
}

/// The fifth bits of all weights precede their [`nibbles`].
fn five_bits([a, b, c, d, rest @ ..]: [u8; 20]) -> [f32; 32] {
    let (fifths, nibbles) = (u32::from_le_bytes([a, b, c, d]), nibbles(rest));
    std::array::from_fn(|index| nibbles[index] + (16 * (fifths >> index & 1)) as f32)
}

/// `head` has the units of scales and offsets, then six bits of each for every group.
fn eight_groups(head: &[u8], fifths: &[u8], nibbles: &[u8]) -> [f32; 256] {
    let [scales, offsets] = [0, 1].map(|kind| -> [f32; 8] {
        std::array::from_fn(|group| {
            let (first, second) = (head[4 + 4 * kind + group % 4], head[12 + group % 4] >> (4 * kind));
            let count = if group < 4 { first & 63 } else { first >> 6 << 4 | second & 15 };
            half(head[2 * kind], head[2 * kind + 1]) * f32::from(count)
        })
    });
    std::array::from_fn(|index| {
        let (group, place) = (index / 32, index % 32);
        let weight = nibbles[group / 2 * 32 + place] >> (group % 2 * 4) & 15 | (fifths[place] >> group & 1) << 4;
        scales[group] * f32::from(weight) - offsets[group]
    })
}

/// The block has four low bits of each weight, two high bits, each group's signed scale, and their unit.
fn sixteen_groups(bytes: [u8; 210]) -> [f32; 256] {
    let unit = half(bytes[208], bytes[209]);
    std::array::from_fn(|index| {
        let (side, place) = (index / 128, index % 128);
        let low = bytes[64 * side + place % 64] >> (place / 64 * 4) & 15;
        let high = bytes[128 + 32 * side + place % 32] >> (place / 32 * 2) & 3;
        unit * f32::from(bytes[192 + index / 16] as i8) * (f32::from(high << 4 | low) - 32.0)
    })
}

/// Widens an IEEE 754 number of 16 bits, exactly.
fn half(low: u8, high: u8) -> f32 {
    let bits = u32::from(u16::from_le_bytes([low, high & 0x7f]));
    let magnitude = match bits >> 10 {
        0 => (bits as f32 / (1 << 24) as f32).to_bits(),
        31 => (bits << 13) | f32::INFINITY.to_bits(),
        _ => (bits << 13) + ((127 - 15) << 23),
    };
    f32::from_bits(magnitude | (u32::from(high & 0x80) << 24))
}
