//! One result, however it is computed.

use std::cmp::Reverse;

use noria_inference::{BEST, Candidate, Context, Kernel, Model, Operator, Plan, Tensor, best};

use crate::cases::{Random, check_pinned, filled, scores, seeds, small_plan, step};
use crate::{plain, self_test, specification};

fn check_all_kernels(blob: Vec<u8>, text: &[u32]) {
    let expected = specification::scores(&blob, text);
    let model = Model::load(blob).unwrap();
    for kernel in Kernel::available() {
        assert!(scores(&model, kernel, text) == expected, "{} with {model:?}", kernel.name());
    }
}

#[test]
fn results_are_pinned() {
    Kernel::available().into_iter().for_each(check_pinned);
}

#[test]
fn all_kernels_follow_the_specification_on_random_plans() {
    for mut random in seeds(60).map(Random) {
        let blob = random.any_blob();
        let text = random.text(&Plan::read(&blob).unwrap());
        check_all_kernels(blob, &text);
    }
}

#[test]
fn the_longest_rows_with_the_largest_weights_do_not_overflow() {
    let plan = Plan { width: 1 << 16, operators: vec![Operator::FeedForward { hidden: 32 }], ..small_plan() };
    // The first saturates every value. The second has the same sums, but scores that show them.
    for weight in [-4000.0, 0.001] {
        check_all_kernels(filled(&plan, |tensor| if tensor == Tensor::Rotary { 1.0 } else { weight }), &[0]);
    }
}

#[test]
fn even_attention_over_a_long_text_does_not_overflow() {
    let plan = Plan { context_max: 1100, head_size: 256, ..small_plan() };
    let plan = Plan { operators: plan.operators[..1].into(), ..plan };
    // A sum that wraps changes the sign of the stream.
    let model = Model::load(filled(&plan, |_| 1.0)).unwrap();
    for kernel in Kernel::available() {
        assert!(scores(&model, kernel, &[7; 1100]).concat().iter().all(|score| score.abs_diff(32 << 12) < 16));
    }
}

#[test]
fn any_split_into_steps_gives_the_same_scores() {
    for mut random in seeds(60).map(|seed| Random(!seed)) {
        let model = Model::load(random.any_blob()).unwrap();
        let text = random.text(model.plan());
        let expected = scores(&model, Kernel::PLAIN, &text);
        for kernel in Kernel::available() {
            let mut context = Context::with_kernel(&model, kernel);
            while context.len() < text.len() {
                let (start, longest) = (context.len(), random.pick(&[2, 2, 10, 140]));
                let end = text.len().min(start + random.below(longest));
                let last = random.below(end - start + 1);
                assert!(step(&mut context, &text[start..end], last) == expected[end - last..end], "{model:?}");
            }
        }
    }
}

#[test]
fn the_test_vectors_accept_the_fastest_kernel_and_reject_narrow_sums() {
    assert_eq!(Kernel::best().name(), Kernel::available().last().unwrap().name());
    assert!(!self_test::passes(1, &|blocks, inputs, sums| {
        plain::multiply(blocks, inputs, sums);
        sums[0].0 = sums[0].0.map(|sum| (sum as i32).into());
    }));
}

#[test]
fn the_best_tokens_are_those_of_a_stable_sort() {
    for mut random in seeds(200).map(Random) {
        let (count, spread) = (random.pick(&[256, 257, 513, 5000]), random.pick(&[1, 3, 1000, 1 << 32]));
        let mut scores: Vec<_> = (0..count).map(|_| i32::MIN.wrapping_add(random.below(spread) as i32)).collect();
        if random.below(3) == 0 {
            scores.sort();
        }
        let mut all: Vec<_> = scores.iter().zip(0..).map(|(&score, token)| Candidate { token, score }).collect();
        all.sort_by_key(|candidate| Reverse(candidate.score));
        assert_eq!(best(&scores), all[..BEST]);
    }
}
