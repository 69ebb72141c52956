//! `docs/protocol/model-format.md`, transcribed with 128-bit numbers and none of the engine's arithmetic. An overflow in the
//! engine shows as a difference.

use std::collections::HashMap;

use noria_inference::{Format, Operator, Plan, Tensor};

type Vector = Vec<i128>;
type Quantised = (Vector, i128);

fn round(x: i128, bits: u32) -> i128 {
    (2 * x + (1 << bits)).div_euclid(2 << bits)
}

fn value(x: i128, bits: u32) -> i128 {
    round(x, bits).clamp(i32::MIN.into(), i32::MAX.into())
}

fn times_ratio(x: i128, a: i128, b: i128) -> i128 {
    let bits = (15 + b.ilog2() as i32 - a.ilog2() as i32).clamp(30, 93) as u32;
    value(x * ((a << bits) / b).min(65535), bits)
}

fn quantise(x: &[i128], limit: i128) -> Quantised {
    let peak = x.iter().fold(1, |peak, x| x.abs().max(peak));
    let bits = peak.ilog2() + if limit == 32_639 { 16 } else { 20 };
    (x.iter().map(|x| round(x * ((limit << bits) / peak), bits)).collect(), peak)
}

fn dot(x: &[i128], y: &[i128]) -> i128 {
    x.iter().zip(y).map(|(x, y)| x * y).sum()
}

fn attend((query, peak): Quantised, cache: &[[Quantised; 2]], limits: i128) -> Vector {
    let divisor = ((query.len() as i128) << 48).isqrt() * limits * 65536;
    let score = |[key, _]: &[Quantised; 2]| times_ratio(dot(&query, &key.0) * key.1, peak * 24_204_406, divisor);
    let highest = cache.iter().map(score).max().unwrap();
    let power = |d: i128| (65535.0 * ((d % 256) as f64 / -256.0).exp2()).round() as i128 >> (d / 256).min(127);
    let powers: Vector = cache.iter().map(|entry| power(highest - score(entry))).collect();
    let shares: Vector = powers.iter().zip(cache).map(|(power, [_, value])| power * value.1).collect();
    let bits = shares.iter().max().unwrap().ilog2() - 14;
    let sum = |i: usize| shares.iter().zip(cache).map(|(u, [_, v])| round(*u, bits).min(32767) * v.0[i]).sum::<i128>();
    (0..query.len()).map(|i| times_ratio(sum(i) << 31, 1 << bits, (127 * powers.iter().sum::<i128>()) << 31)).collect()
}

struct Reader<'a> {
    plan: &'a Plan,
    tensors: HashMap<Tensor, (&'a [u8], usize, usize)>,
}

impl Reader<'_> {
    /// The scaled weights, the mantissa and the shift.
    fn row(&self, tensor: Tensor, row: usize) -> (Vector, i128, u32) {
        let (bytes, _, columns) = self.tensors[&tensor];
        let (tile, r) = (&bytes[row / 16 * (64 + columns / 32 * 528)..], row % 16);
        let weights = tile[64..].chunks(528).take(columns / 32).flat_map(|block| {
            (0..32).map(|c| i128::from(block[r]) * i128::from(block[16 + 32 * (c / 2) + 2 * r + c % 2] as i8))
        });
        let mantissa = u16::from_le_bytes([tile[4 * r], tile[4 * r + 1]]);
        (weights.collect(), mantissa.into(), 30 + u32::from(tile[4 * r + 2]) % 64)
    }

    fn product(&self, tensor: Tensor, x: &[i128]) -> Vector {
        let (x, peak) = quantise(x, 2047);
        let rows = (0..self.tensors[&tensor].1).map(|row| self.row(tensor, row));
        rows.map(|(weights, mantissa, bits)| value(dot(&weights, &x) * peak * mantissa, bits)).collect()
    }

    fn norm(&self, tensor: Tensor, x: &[i128]) -> Vector {
        let root = ((dot(x, x) << 32) / x.len() as i128 + (i128::from(self.plan.epsilon) << 24)).isqrt().max(256);
        let gains = self.tensors[&tensor].0.as_chunks().0.iter().map(|gain| i128::from(i32::from_le_bytes(*gain)));
        let bits = root.ilog2();
        x.iter()
            .zip(gains)
            .map(|(x, gain)| value(round(x * ((1 << (30 + bits)) / root), bits - 6) * gain, 24))
            .collect()
    }

    fn heads(&self, [matrix, biases]: [Tensor; 2], gains: Option<Tensor>, x: &[i128]) -> Vector {
        let mut heads = self.product(matrix, x);
        if let Some((biases, ..)) = self.tensors.get(&biases) {
            for (x, bias) in heads.iter_mut().zip(biases.as_chunks().0) {
                *x = value(*x + i128::from(i32::from_le_bytes(*bias)), 0);
            }
        }
        let Some(gains) = gains.filter(|gains| self.tensors.contains_key(gains)) else { return heads };
        heads.chunks(self.plan.head_size).flat_map(|head| self.norm(gains, head)).collect()
    }

    fn rotate(&self, head: &[i128], position: usize) -> Vector {
        let angles = self.tensors[&Tensor::Rotary].0.as_chunks().0[position * head.len()..].chunks(2);
        let turned = head.chunks(2).zip(angles).flat_map(|(x, angle)| {
            let [cosine, sine] = [0, 1].map(|i| i128::from(i16::from_le_bytes(angle[i])));
            [value(x[0] * cosine - x[1] * sine, 14), value(x[0] * sine + x[1] * cosine, 14)]
        });
        turned.collect()
    }
}

pub fn scores(blob: &[u8], tokens: &[u32]) -> Vec<Vec<i32>> {
    use Tensor::*;
    let plan = &Plan::read(blob).unwrap();
    let mut rest = &blob[(40 + 12 * plan.operators.len()).next_multiple_of(64)..];
    let tensors = plan.tensors().into_iter().map(|(tensor, rows, columns)| {
        let size = match tensor {
            Rotary => 2 * rows * columns,
            _ if rows == 1 => 4 * columns,
            _ => rows.div_ceil(16) * (64 + columns / 32 * 528),
        };
        (tensor, (rest.split_off(..size).unwrap(), rows, columns))
    });
    let (query_max, key_max) = if plan.format == Format::First { (2047, 127) } else { (32_639, 32_639) };
    let model = Reader { plan, tensors: tensors.collect() };
    let (mut caches, mut all) = (HashMap::<_, Vec<_>>::new(), Vec::new());
    for (position, token) in tokens.iter().enumerate() {
        let (weights, mantissa, bits) = model.row(Embedding, *token as usize);
        let mut stream: Vector = weights.iter().map(|weight| value(weight * mantissa * 2047 * 4096, bits)).collect();
        for (i, operator) in plan.operators.iter().enumerate() {
            let x = model.norm(Norm(i), &stream);
            let change = if let Operator::Attention { heads, key_heads } = operator {
                let products = [
                    model.heads([Query(i), QueryBias(i)], Some(QueryNorm(i)), &x),
                    model.heads([Key(i), KeyBias(i)], Some(KeyNorm(i)), &x),
                    model.heads([Value(i), ValueBias(i)], None, &x),
                ];
                let [queries, keys, values] = products.each_ref().map(|product| product.chunks(plan.head_size));
                for (head, (key, value)) in keys.zip(values).enumerate() {
                    let entry = [quantise(&model.rotate(key, position), key_max), quantise(value, 127)];
                    caches.entry((i, head)).or_default().push(entry);
                }
                let results = queries.enumerate().flat_map(|(head, query)| {
                    let query = quantise(&model.rotate(query, position), query_max);
                    attend(query, &caches[&(i, head * key_heads / heads)], query_max * key_max)
                });
                model.product(Mix(i), &results.collect::<Vector>())
            } else {
                let hidden = model.product(Gate(i), &x).into_iter().zip(model.product(Up(i), &x)).map(|(gate, up)| {
                    let logistic = 32768.0 / (1.0 + (round(gate, 4) as f64 / -256.0).exp());
                    value(gate * up * logistic.round() as i128, 27)
                });
                model.product(Down(i), &hidden.collect::<Vector>())
            };
            stream = stream.iter().zip(change).map(|(x, change)| value(x + change, 0)).collect();
        }
        let logits = model.product(if plan.tied { Embedding } else { Output }, &model.norm(OutputNorm, &stream));
        all.push(logits.into_iter().map(|logit| logit as i32).collect());
    }
    all
}
