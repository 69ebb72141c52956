//! Rotary positions without a mathematical library, whose last bits differ between machines.

/// Returns the cosine and sine of `position * base^(-pair / pairs) / divisor` for each position and pair.
///
/// `base` and each pair's divisor are at least 1.
pub fn table(base: f32, divisors: &[f32], positions: usize) -> Vec<f32> {
    let pairs = divisors.len();
    let ratio = root(1.0 / f64::from(base), pairs);
    let mut table = vec![[0.0; 2]; positions * pairs];
    for (pair, divisor) in divisors.iter().enumerate() {
        let (step_cos, step_sin) = cos_sin(power(ratio, pair) / f64::from(*divisor));
        let (mut cos, mut sin) = (1.0, 0.0);
        // Each turn adds an error near 2^-53. The model keeps 14 bits.
        for entry in table.iter_mut().skip(pair).step_by(pairs) {
            *entry = [cos as f32, sin as f32];
            (cos, sin) = (cos * step_cos - sin * step_sin, sin * step_cos + cos * step_sin);
        }
    }
    table.into_flattened()
}

/// Interleaves the rows of the two halves of each head.
pub fn join_pairs(matrix: &[f32], head_size: usize, columns: usize) -> Vec<f32> {
    let mut joined = Vec::with_capacity(matrix.len());
    for head in matrix.chunks_exact(head_size * columns) {
        let (firsts, seconds) = head.split_at(head.len() / 2);
        for (first, second) in firsts.chunks(columns).zip(seconds.chunks(columns)) {
            joined.extend_from_slice(first);
            joined.extend_from_slice(second);
        }
    }
    joined
}

fn power(value: f64, exponent: usize) -> f64 {
    (0..exponent).fold(1.0, |product, _| product * value)
}

/// Finds the root of a value between 0 and 1 by bisection.
fn root(value: f64, degree: usize) -> f64 {
    let (mut low, mut high) = (0.0, 1.0);
    for _ in 0..64 {
        let middle = (low + high) / 2.0;
        (low, high) = if power(middle, degree) < value { (middle, high) } else { (low, middle) };
    }
    high
}

/// Sums the Taylor series of `e^(i * angle)`, for an angle between 0 and 1.
fn cos_sin(angle: f64) -> (f64, f64) {
    (1..=20).rev().fold((1.0, 0.0), |(cos, sin), term| {
        let factor = angle / f64::from(term);
        (1.0 - sin * factor, cos * factor)
    })
}
