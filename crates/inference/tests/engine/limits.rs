//! Hostile blobs and steps are refused, and fuel pays for memory.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use noria_inference::Operator::{Attention, FeedForward};
use noria_inference::{Context, InvalidModel, Kernel, Model, Plan, Prices, StepError, Tensor, encode};

use crate::cases::{Random, SECOND, scores, seeds, small_model, small_plan, step};

thread_local! {
    static ALLOCATED: Cell<u64> = const { Cell::new(0) };
    static LARGEST: Cell<usize> = const { Cell::new(usize::MAX) };
}

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

// SAFETY: it only fails or forwards.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED.set(ALLOCATED.get() + layout.size() as u64);
        if layout.size() > LARGEST.get() { std::ptr::null_mut() } else { unsafe { System.alloc(layout) } }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[test]
fn each_limit_is_enforced_and_named() {
    let with = |operators: &[_]| Plan { operators: operators.into(), ..small_plan() };
    for (name, plan) in [
        ("vocabulary", Plan { vocabulary: 255, ..small_plan() }),
        ("vocabulary", Plan { vocabulary: (1 << 20) + 1, ..small_plan() }),
        ("width", Plan { width: 48, ..small_plan() }),
        ("width", Plan { width: 65_568, ..small_plan() }),
        ("head size", Plan { head_size: 0, ..small_plan() }),
        ("head size", Plan { head_size: 288, ..small_plan() }),
        ("context length", Plan { context_max: 131_073, ..small_plan() }),
        ("number of operators", with(&[])),
        ("number of operators", with(&[FeedForward { hidden: 32 }; 513])),
        ("hidden width", with(&[FeedForward { hidden: 65_568 }])),
        ("number of key heads", with(&[Attention { heads: 1, key_heads: 0 }])),
        ("number of heads", with(&[Attention { heads: 3, key_heads: 2 }])),
        ("number of heads", with(&[Attention { heads: 2049, key_heads: 1 }])),
        ("size in bytes", Plan { width: 1 << 16, ..with(&[FeedForward { hidden: 1 << 16 }; 512]) }),
        ("cache size in bytes", Plan { context_max: 1 << 17, ..with(&[Attention { heads: 111, key_heads: 111 }]) }),
    ] {
        let message = plan.check().unwrap_err().to_string();
        assert!(message.starts_with(&format!("the model's {name} is")), "{message}");
    }
}

#[test]
fn only_the_second_format_holds_eight_billion_weights() {
    let layers = |count| [Attention { heads: 32, key_heads: 8 }, FeedForward { hidden: 12_288 }].repeat(count);
    let first = Plan { vocabulary: 151_936, width: 4096, head_size: 128, tied: false, ..small_plan() };
    let second = Plan { format: SECOND, context_max: 8192, operators: layers(36), ..first.clone() };
    assert_eq!((second.check(), second.weights() / 10_000_000), (Ok(()), 819));
    for plan in [Plan { operators: layers(5), ..first }, Plan { operators: layers(37), ..second }] {
        assert!(plan.check().unwrap_err().to_string().starts_with("the model's size in bytes"));
    }
}

#[test]
fn a_blob_with_another_length_magic_version_flag_or_operator_is_refused() {
    let blob = Random(0).blob(&small_plan());
    assert_eq!((Plan::read(&blob), blob.len()), (Ok(small_plan()), small_plan().blob_bytes()));
    for length in (0..200).chain([blob.len() - 1, blob.len() + 1]) {
        assert!(Model::load(blob.repeat(2)[..length].to_vec()).is_err());
    }
    for (offset, cause) in [(0, "not a Noria"), (8, "format 3"), (32, "flags"), (40, "operator"), (60, "operator")] {
        let mut changed = blob.clone();
        changed[offset] = 3;
        assert!(Model::load(changed).unwrap_err().to_string().contains(cause));
    }
}

#[test]
fn a_mutated_plan_is_refused_or_runs() {
    let (original, mut runs) = (Random(0).blob(&small_plan()), 0);
    for mut random in seeds(20_000).map(Random) {
        let mut blob = original.clone();
        for _ in 0..=random.below(3) {
            let words = [0, random.below(5), 32 * random.below(12), 1 << random.below(32), random.below(1 << 32), !0];
            blob.as_chunks_mut().0[random.below(16)] = (random.pick(&words) as u32).to_le_bytes();
        }
        if let Some(size) = Plan::read(&blob).ok().map(|plan| plan.blob_bytes()).filter(|size| *size < 200_000) {
            blob.resize_with(size, || random.below(256) as u8);
        }
        if let Ok(model) = Model::load(blob) {
            let vocabulary = model.plan().vocabulary;
            assert_eq!(scores(&model, Kernel::best(), &[vocabulary as u32 - 1])[0].len(), vocabulary);
            runs += 1;
        }
    }
    assert!(runs > 500);
}

#[test]
fn tensors_that_the_format_cannot_hold_are_refused() {
    for values in [vec![0.0; 8191], vec![f32::NAN; 8192], vec![f32::INFINITY; 8192], vec![-4001.0; 8192]] {
        let supply = |tensor| Ok(if tensor == Tensor::Rotary { vec![0.0; 256] } else { values.clone() });
        assert!(
            encode::<InvalidModel>(&small_plan(), supply, |_| Ok(())).unwrap_err().to_string().contains("Embedding")
        );
    }
}

#[test]
fn a_refused_step_changes_nothing() {
    let model = small_model();
    let mut context = Context::new(&model);
    step(&mut context, &[1; 2], 0);
    let mut refusal = |tokens: &[u32], last| context.step(tokens, last, &|| false, &mut |_| panic!()).unwrap_err();
    assert_eq!(refusal(&[256; 7], 1), StepError::Full);
    assert_eq!(refusal(&[3, 256], 1), StepError::UnknownToken(256));
    assert_eq!(refusal(&[3], 2), StepError::TooManyScores);
    assert_eq!(step(&mut context, &[1; 6], 6), scores(&model, Kernel::PLAIN, &[1; 8])[2..]);
}

#[test]
fn an_interruption_at_any_point_leaves_an_empty_context() {
    let model = small_model();
    for polls in (0..9).map(Cell::new) {
        let mut context = Context::new(&model);
        step(&mut context, &[5], 0);
        let result = context.step(&[6], 1, &|| polls.replace(polls.get() - 1) == 0, &mut |_| panic!());
        assert_eq!(result, Err(StepError::Interrupted));
        assert_eq!(step(&mut context, &[1, 2], 2), scores(&model, Kernel::PLAIN, &[1, 2]));
    }
}

#[test]
fn a_lack_of_memory_is_an_error() {
    let mut context = Context::new(&small_model());
    LARGEST.set(8000);
    let result = context.step(&[1; 8], 8, &|| false, &mut |_| {});
    LARGEST.set(usize::MAX);
    assert_eq!(result, Err(StepError::OutOfMemory));
}

#[test]
fn steps_allocate_less_than_a_byte_per_fuel() {
    let lopsided = [
        Plan { context_max: 1 << 17, ..small_plan() },
        Plan { format: SECOND, operators: vec![Attention { heads: 512, key_heads: 512 }], ..small_plan() },
        Plan { vocabulary: 1 << 15, ..small_plan() },
        Plan { operators: vec![Attention { heads: 512, key_heads: 512 }], ..small_plan() },
        Plan { operators: vec![Attention { heads: 512, key_heads: 1 }], ..small_plan() },
        Plan { operators: vec![Attention { heads: 1, key_heads: 1 }; 512], ..small_plan() },
    ];
    for plan in seeds(20).map(|seed| Random(seed).plan(Random(!seed).format())).chain(lopsided) {
        let model = Model::load(Random(0).blob(&Plan { context_max: plan.context_max.max(99), ..plan })).unwrap();
        let (mut context, mut fuel) = (Context::new(&model), 0);
        ALLOCATED.set(0);
        for (count, last) in [(0, 0), (1, 0), (1, 1), (70, 70)] {
            fuel += context.check(&[0; 70][..count], last).unwrap();
            context.step(&[0; 70][..count], last, &|| false, &mut |_| {}).unwrap();
            assert!(ALLOCATED.get() < fuel, "{model:?}");
        }
    }
}

#[test]
fn fuel_counts_each_term_and_never_wraps() {
    let prices = Prices { step: 1, token: 10, output: 100, scored: 1000, attended: 10_000 };
    assert_eq!(prices.fuel(5, 0, 0), 1);
    assert_eq!(prices.fuel(5, 3, 0), 31 + (6 + 7 + 8) * 10_000);
    assert_eq!(prices.fuel(0, 3, 2), 62_131);
    assert_eq!(prices.fuel(usize::MAX, usize::MAX, 0), u64::MAX);
}
