//! Standard output without a panic on a closed pipe.
//!
//! `println!` panics when the reader has gone away, as in `quorate status | head -1`. Here a closed
//! pipe is no error: the command does its work and ends as usual.

use std::io::{self, Write};

/// Prints a line.
#[macro_export]
macro_rules! say {
    ($($text:tt)*) => {
        $crate::print::text(&(format!($($text)*) + "\n"))
    };
}

pub use say;

/// Prints text that ends its own lines.
pub fn text(text: &str) {
    // A write error is ignored: there is no other place to report it.
    let _ = io::stdout().lock().write_all(text.as_bytes());
}
