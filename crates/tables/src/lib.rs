//! Splits delimited text into cells, and finds rows by their values.
//!
//! Python needs longer to create an object for each cell than pandas needs to read a whole table of numbers.

mod cells;
mod finder;

pub use cells::Cells;
pub use finder::Finder;
