//! The number formats of GGUF and safetensors files.

/// A format of stored weights. The quantised formats hold blocks of 32 weights with a common scale.
#[derive(Clone, Copy)]
pub enum Encoding {
    F32,
    F16,
    Bf16,
    Q8_0,
    Q4_0,
    Q4_1,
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
