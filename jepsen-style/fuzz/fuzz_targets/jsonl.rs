//! The reader returns a history or an error for any bytes. A history that was read can be
//! written and read again, and keeps its length.

#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate_jepsen_style::history::read::{Format, read};
use quorate_jepsen_style::history::write::write;

fuzz_target!(|bytes: &[u8]| {
    let Ok(history) = read(bytes, Some(Format::JsonLines)) else { return };
    let mut once = Vec::new();
    write(&history, &mut once).expect("memory can be written");
    let again = read(&once[..], Some(Format::JsonLines)).expect("what was written can be read");
    assert_eq!(again.len(), history.len());
});
