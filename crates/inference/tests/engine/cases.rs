//! Random models and texts.

use noria_inference::{Context, Format, InvalidModel, Kernel, Model, Operator, Plan, Tensor, encode};

pub const SECOND: Format = Format::Second { biases: true, head_norms: true };

/// `count` seeds, times `NORIA_CASES`.
pub fn seeds(count: u64) -> std::ops::Range<u64> {
    0..count * std::env::var("NORIA_CASES").ok().and_then(|factor| factor.parse().ok()).unwrap_or(1)
}

pub struct Random(pub u64);

impl Random {
    pub fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(1).wrapping_mul(6_364_136_223_846_793_005);
        (self.0 >> 32) as usize % limit
    }

    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    pub fn format(&mut self) -> Format {
        let second = Format::Second { biases: self.below(2) == 0, head_norms: self.below(2) == 0 };
        self.pick(&[Format::First, second, second])
    }

    pub fn plan(&mut self, format: Format) -> Plan {
        let operators = (0..=self.below(4)).map(|_| match self.below(3) {
            0 => Operator::FeedForward { hidden: self.pick(&[32, 96, 288]) },
            key_heads => Operator::Attention { heads: key_heads * self.pick(&[1, 2, 3, 5]), key_heads },
        });
        Plan {
            format,
            operators: operators.collect(),
            vocabulary: 256 + self.below(40),
            width: self.pick(&[32, 64, 96]),
            head_size: self.pick(&[32, 32, 64, 96, 256]),
            context_max: self.pick(&[1, 16, 33, 65, 140]),
            epsilon: self.pick(&[0, 42_950, u32::MAX]),
            tied: self.below(2) == 0,
        }
    }

    /// A text that fills the context.
    pub fn text(&mut self, plan: &Plan) -> Vec<u32> {
        (0..plan.context_max).map(|_| self.below(plan.vocabulary) as u32).collect()
    }

    /// A blob whose weights have the magnitude of trained ones.
    pub fn blob(&mut self, plan: &Plan) -> Vec<u8> {
        filled(plan, |tensor| {
            let is_matrix = !matches!(tensor, Tensor::Rotary | Tensor::Norm(_) | Tensor::OutputNorm);
            (self.below(2001) as f32 - 1000.0) / if is_matrix { 2500.0 } else { 700.0 }
        })
    }

    pub fn any_blob(&mut self) -> Vec<u8> {
        let format = self.format();
        self.blob_in(format)
    }

    /// A model with ordinary weights, of which none, some or all are replaced by extreme or random bits.
    fn blob_in(&mut self, format: Format) -> Vec<u8> {
        let plan = self.plan(format);
        let (mut blob, share) = (self.blob(&plan), self.pick(&[0, 0, 1, 50, 1000]));
        for word in blob[40 + 12 * plan.operators.len()..].as_chunks_mut().0 {
            if self.below(1000) < share {
                let any = self.below(1 << 32) as u32;
                *word = self.pick(&[any, 0, !0, 0xffff, 0x8080_8080, 0x8000_8000, 1 << 31, !(1 << 31)]).to_le_bytes();
            }
        }
        blob
    }
}

pub fn filled(plan: &Plan, mut value: impl FnMut(Tensor) -> f32) -> Vec<u8> {
    let mut sizes = plan.tensors().into_iter().map(|(_, rows, columns)| rows * columns);
    let (values, mut blob) = (|tensor| Ok((0..sizes.next().unwrap()).map(|_| value(tensor)).collect()), Vec::new());
    let write = |part: &[u8]| {
        blob.extend(part);
        Ok(())
    };
    encode::<InvalidModel>(plan, values, write).unwrap();
    blob
}

pub fn small_plan() -> Plan {
    let operators = vec![Operator::Attention { heads: 2, key_heads: 1 }, Operator::FeedForward { hidden: 32 }];
    Plan {
        format: Format::First,
        vocabulary: 256,
        width: 32,
        head_size: 32,
        context_max: 8,
        epsilon: 0,
        tied: true,
        operators,
    }
}

pub fn small_model() -> Model {
    Model::load(Random(0).blob(&small_plan())).unwrap()
}

pub fn step(context: &mut Context, tokens: &[u32], last: usize) -> Vec<Vec<i32>> {
    let mut all = Vec::new();
    context.step(tokens, last, &|| false, &mut |scores| all.push(scores.to_vec())).unwrap();
    all
}

/// The scores of all positions, from one step.
pub fn scores(model: &Model, kernel: Kernel, tokens: &[u32]) -> Vec<Vec<i32>> {
    step(&mut Context::with_kernel(model, kernel), tokens, tokens.len())
}

/// Checks the blobs, scores and fuel of fixed cases. A change of them would split miners and clients.
pub fn check_pinned(kernel: Kernel) {
    let digests = [Format::First, SECOND].map(|format| digest(kernel, format));
    assert_eq!(digests, [7_055_413_406_095_916_481, 14_293_610_501_765_409_360], "{}", kernel.name());
}

fn digest(kernel: Kernel, format: Format) -> u64 {
    let mut digest = 0_u64;
    let mut absorb = |value: u64| digest = (digest.rotate_left(5) ^ value).wrapping_mul(0x0100_0000_01b3);
    for seed in 0..12 {
        let mut random = Random(seed);
        let model = Model::load(random.blob_in(format)).unwrap();
        let text = random.text(model.plan());
        scores(&model, kernel, &text).concat().into_iter().for_each(|score| absorb(score as u64));
        random.blob(model.plan()).into_iter().for_each(|byte| absorb(byte.into()));
        absorb(model.plan().prices().fuel(5, 3, 2));
    }
    digest
}
