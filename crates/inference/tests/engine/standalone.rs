//! Checks the pinned results and prints the chosen kernel, for `tests/conformance/test_processors.py`.

#[allow(dead_code)]
mod cases;

use noria_inference::Kernel;

fn main() {
    Kernel::available().into_iter().for_each(cases::check_pinned);
    println!("{}", Kernel::best().name());
}
