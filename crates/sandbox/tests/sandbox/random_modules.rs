//! Random modules that call their host with random arguments: every engine agrees on everything.

use crate::everywhere::Everywhere;
use crate::everywhere::modules::config;
use arbitrary::Unstructured;
use proptest::prelude::*;
use wasm_smith::Module;

/// Random bytes, too long to print.
#[derive(Clone)]
struct Seed(Vec<u8>);

impl std::fmt::Debug for Seed {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} bytes with the hash {}", self.0.len(), blake3::hash(&self.0))
    }
}

fn seed() -> impl Strategy<Value = Seed> {
    (any::<u64>(), 1_000_usize..20_000).prop_map(|(start, length)| {
        let mut bytes = vec![0; length];
        blake3::Hasher::new().update(&start.to_le_bytes()).finalize_xof().fill(&mut bytes);
        Seed(bytes)
    })
}

/// `NORIA_CASES` multiplies the number of cases.
fn examples() -> ProptestConfig {
    let times = std::env::var("NORIA_CASES").ok().and_then(|times| times.parse().ok()).unwrap_or(1);
    let cases = 100_u32.saturating_mul(times);
    ProptestConfig { cases, max_shrink_iters: 0, failure_persistence: None, ..ProptestConfig::default() }
}

proptest! {
    #![proptest_config(examples())]

    #[test]
    fn every_engine_agrees_on_random_modules(seed in seed(), exceptions in any::<bool>(), limit in 0_u64..400_000) {
        let Ok(module) = Module::new(config(exceptions), &mut Unstructured::new(&seed.0)) else { return Ok(()) };
        let module = module.to_bytes();
        // Some generated modules are outside the profile.
        if noria_sandbox::validate(&module).is_ok() {
            Everywhere::new().run(&module, b"some input", limit);
        }
    }
}

#[test]
fn every_engine_agrees_on_regression_modules() {
    // A vector of floats that `f64x2.convert_low_i32x4_s` reads as integers.
    Everywhere::new().run(include_bytes!("modules/integers_of_a_nan.wasm"), b"some input", 200_000);
}
