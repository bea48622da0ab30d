//! Moves arguments into a prepared statement, and rows out of it.

use super::interrupted;
use crate::error::SqlError;
use crate::heap;
use crate::hrana::{Column, Rows, Statement, Value, weight};
use crate::interrupt;

/// Steps the statement in `place`. It stays there only if it has paused.
pub(super) fn fetch(
    place: &mut Option<rusqlite::Statement<'_>>,
    wants_rows: bool,
    room: &mut usize,
    floor: usize,
) -> Result<Rows, SqlError> {
    let (mut result, Some(mut statement)) = (Rows::default(), place.take()) else {
        return Ok(Rows::default());
    };
    let (may_pause, mut pauses) = (statement.readonly(), false);
    let mut rows = statement.raw_query();
    while !pauses && let Some(row) = rows.next()? {
        if !wants_rows {
            continue;
        }
        let mut values = Vec::with_capacity(row.as_ref().column_count());
        for column in 0..row.as_ref().column_count() {
            // A statement with `RETURNING` has made its changes by now.
            let is_fatal = !may_pause;
            let value = Value::of(heap::granted(|| row.get_ref(column))?)
                .map_err(|error| SqlError { is_fatal, ..error })?;
            take(room, value.weight())?;
            values.push(value);
        }
        // A cursor has a line for each row.
        take(room, if floor > 0 { 24 } else { 2 })?;
        result.rows.push(values);
        pauses = may_pause && *room < floor;
    }
    // The destructor would reset the statement. rusqlite has done that after the last row.
    std::mem::forget(rows);
    // Only now are the columns certain: a new schema makes SQLite prepare the statement again.
    result.cols = columns(&statement, room)?;
    *place = pauses.then_some(statement);
    Ok(result)
}

/// Takes bytes from the room for results. The error is fatal, because SQLite commits a statement
/// with `RETURNING` also when its rows are not read.
pub(super) fn take(room: &mut usize, bytes: usize) -> Result<(), SqlError> {
    let why = "the response is too large: ask for fewer rows, use a cursor, or see --sql-max-response-mib";
    let left = room.checked_sub(bytes);
    *room = left.ok_or_else(|| SqlError::fatal("RESPONSE_TOO_LARGE", why))?;
    Ok(())
}

pub(super) fn columns(
    statement: &rusqlite::Statement<'_>,
    room: &mut usize,
) -> Result<Vec<Column>, SqlError> {
    let mut all = Vec::new();
    for column in heap::granted(|| statement.columns()) {
        let decltype = column.decl_type();
        take(room, weight(column.name()) + decltype.map_or(0, weight))?;
        all.push(Column {
            name: column.name().to_owned(),
            decltype: decltype.map(str::to_owned),
        });
    }
    Ok(all)
}

/// Binds the arguments. A name may lack its first sign, and each parameter needs an argument.
pub(super) fn bind(
    statement: &mut rusqlite::Statement<'_>,
    asked: &Statement,
) -> Result<(), SqlError> {
    let invalid = |why: &str| SqlError::new("ARGS_INVALID", why);
    let mut values: Vec<_> = asked.args.iter().flatten().map(Some).collect();
    if values.len() > statement.parameter_count() {
        return Err(invalid("there are more arguments than parameters"));
    }
    values.resize(statement.parameter_count(), None);
    for named in asked.named_args.iter().flatten() {
        // SQLite compares the name with those of all parameters.
        if interrupt::is_set() {
            return Err(interrupted());
        }
        let mut names = ["", ":", "@", "$"]
            .map(|sign| format!("{sign}{}", named.name))
            .into_iter();
        let index = names.find_map(|name| statement.parameter_index(&name).ok().flatten());
        let index = index.ok_or_else(|| invalid("an argument names no parameter"))?;
        values[index - 1] = Some(&named.value);
    }
    for (place, value) in values.into_iter().enumerate() {
        let value = value.ok_or_else(|| invalid("a parameter has no argument"))?;
        statement.raw_bind_parameter(place + 1, value.stored()?)?;
    }
    Ok(())
}
