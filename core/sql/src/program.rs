//! Bounds the work that a program of SQLite's virtual machine does without a loop.
//!
//! An operator can read a whole value without an allocation, so no interrupt ends a long row of
//! operators. The more of them a statement has, the shorter its values have to be.

use rusqlite::fallible_iterator::FallibleIterator as _;
use rusqlite::limits::Limit;
use rusqlite::{Batch, Connection, Statement, StatementStatus};

use crate::{heap, interrupt, script};

/// The longest value or row, in bytes. A statement holds several copies of it in its heap.
pub(crate) const VALUE_BYTES: i32 = 8 << 20;
/// The largest product of the operators and the longest value. SQLite needs a few seconds for it.
const WORK: i64 = 1 << 32;
/// The operators of a program with less memory are not counted.
const SMALL_BYTES: i32 = 48 << 10;
/// The memory of one instruction.
const INSTRUCTION_BYTES: i32 = 24;
/// The most instructions of a program that SQLite prepares while a small one runs.
const NESTED_INSTRUCTIONS: i32 = 1 << 16;

/// Whether the time of this instruction can follow the length of a value in a register.
#[rustfmt::skip]
fn is_operator(opcode: &str) -> bool {
    matches!(
        opcode,
        "Function" | "PureFunc" | "AggStep" | "AggInverse" | "Cast" | "Affinity" | "Copy" | "Concat"
            | "Eq" | "Ne" | "Lt" | "Le" | "Gt" | "Ge" | "Found" | "NotFound"
            | "Add" | "Subtract" | "Multiply" | "Divide" | "Remainder"
            | "BitAnd" | "BitOr" | "BitNot" | "ShiftLeft" | "ShiftRight"
            | "And" | "Or" | "Not" | "If" | "IfNot" | "IsTrue"
    )
}

/// Lifts the limits of the last statement.
pub(crate) fn reset(connection: &Connection) -> rusqlite::Result<()> {
    interrupt::note_statement();
    connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, VALUE_BYTES)?;
    connection.set_limit(Limit::SQLITE_LIMIT_VDBE_OP, i32::MAX)?;
    Ok(())
}

/// Sets the limits for `statement`, which was prepared from `sql`.
pub(crate) fn bound(
    connection: &Connection,
    statement: &Statement<'_>,
    sql: &str,
) -> rusqlite::Result<()> {
    let bytes = statement.get_status(StatementStatus::MemUsed);
    let instructions = bytes / INSTRUCTION_BYTES;
    // `integrity_check` has operators for all tables, and has to read every value.
    if bytes > SMALL_BYTES && statement.is_explain() == 0 && !script::begins_with(sql, &["PRAGMA"])
    {
        let operators = operators(connection, sql).unwrap_or(instructions.into());
        let longest = (WORK / operators.max(1)).min(VALUE_BYTES.into());
        connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, longest as i32)?;
    }
    let nested = NESTED_INSTRUCTIONS.max(4 * instructions);
    connection.set_limit(Limit::SQLITE_LIMIT_VDBE_OP, nested)?;
    Ok(())
}

fn operators(connection: &Connection, sql: &str) -> rusqlite::Result<i64> {
    let sql = format!("EXPLAIN {sql}");
    let listing = Batch::new(connection, &sql).next()?;
    let mut listing = listing.ok_or(rusqlite::Error::InvalidQuery)?;
    let (mut rows, mut count) = (listing.raw_query(), 0);
    while let Some(row) = rows.next()? {
        count += i64::from(
            heap::granted(|| row.get_ref(1))?
                .as_str()
                .is_ok_and(is_operator),
        );
    }
    Ok(count)
}
