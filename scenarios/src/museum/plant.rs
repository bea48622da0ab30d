//! Puts bugs into the text of source files.
//!
//! The body of the function around a replacement becomes `if switch { changed } else { body
//! }`. So a replacement may be any piece of text, and several bugs may change the same line. Two
//! bodies of a function that returns `impl Trait` would differ in type. There, and outside of
//! functions, the switch encloses only the found text, which has to be an expression.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use super::compiled::in_source;
use super::table::{Bug, Table};

/// The environment variable that switches a bug on in a test program.
pub const SWITCH_VARIABLE: &str = "QUORATE_BUG";

/// A source file with bugs.
#[derive(Debug, Default)]
pub struct PlantedFile {
    /// The new text.
    pub text: String,
    /// The bytes of the text that each bug has added.
    pub bugs: Vec<(String, Range<usize>)>,
}

/// A replacement at its place in a file.
struct Edit<'a> {
    name: &'a str,
    bug: &'a Bug,
    found: Range<usize>,
    replace: String,
    /// The bytes that the switch encloses. They include `found`.
    switched: Range<usize>,
}

/// The files that the bugs of a table change, by their paths. `read` returns the text of a file.
///
/// # Errors
/// With a line for each entry that does not fit the source.
pub fn plant(
    table: &Table,
    read: impl Fn(&str) -> Option<String>,
) -> Result<BTreeMap<String, PlantedFile>, String> {
    let mut files = BTreeMap::<String, (String, Vec<Edit<'_>>)>::new();
    let (mut errors, reserved) = (Vec::new(), in_source());
    for (name, bug) in &table.0 {
        if reserved.0.contains_key(name) && !bug.is_in_source(name) {
            errors.push(format!(
                "[{name}]: the source has a bug of this name; choose another name"
            ));
        }
        for replacement in bug.replacements() {
            let file = replacement.file.trim_start_matches("./").to_owned();
            let Some(source) = read(&file) else {
                errors.push(format!("[{name}]: there is no file {file}; write its path from the root of the checkout"));
                continue;
            };
            let (source, edits) = files.entry(file.clone()).or_insert((source, Vec::new()));
            let added = locate(source, &replacement.find).and_then(|found| {
                let switched = body_around(source, &found).unwrap_or(found.clone());
                let replace = replacement.replace;
                Edit {
                    name,
                    bug,
                    found,
                    replace,
                    switched,
                }
                .add_to(edits)
            });
            errors.extend(
                added
                    .err()
                    .map(|reason| format!("[{name}]: {file}: {reason}")),
            );
        }
    }
    if !errors.is_empty() {
        return Err(errors.join("\n"));
    }
    let files = files.into_iter();
    Ok(files
        .map(|(file, (source, edits))| (file, with_switches(&source, edits)))
        .collect())
}

impl Edit<'_> {
    fn add_to(self, edits: &mut Vec<Self>) -> Result<(), String> {
        if let Some(other) = edits.iter().find(|other| self.collides_with(other)) {
            return Err(format!(
                "`find` overlaps a `find` of [{}]; choose texts that are apart",
                other.name
            ));
        }
        edits.push(self);
        Ok(())
    }

    /// Only one bug is on at a time, so the switches of two bugs may nest.
    fn collides_with(&self, other: &Self) -> bool {
        let (ours, theirs) = (&self.switched, &other.switched);
        let nest = contains(ours, theirs) || contains(theirs, ours);
        let overlap = self.found.start < other.found.end && other.found.start < self.found.end;
        overlap && (self.name == other.name || !nest)
    }

    /// The code before the switched bytes. `edits` are all edits of the file, the last one first.
    fn opening(&self, source: &str, edits: &[Self]) -> String {
        let (name, start) = (self.name, self.switched.start);
        let mut changed = source[self.switched.clone()].to_owned();
        for edit in edits {
            if edit.name == name && contains(&self.switched, &edit.found) {
                changed.replace_range(
                    edit.found.start - start..edit.found.end - start,
                    &edit.replace,
                );
            }
        }
        let in_scenario = format!("quorate_runtime::planted!(\"bug/{name}\")");
        let in_test = format!(
            "({{ static ON: std::sync::OnceLock<bool> = std::sync::OnceLock::new(); \
             *ON.get_or_init(|| std::env::var({SWITCH_VARIABLE:?}).as_deref() == Ok({name:?})) }})"
        );
        let switch = match (self.bug.scenario(), &self.bug.test) {
            (_, None) => in_scenario,
            (None, Some(_)) => in_test,
            (Some(_), Some(_)) => format!("{in_scenario} || {in_test}"),
        };
        format!("(if {switch} {{ {changed}\n}} else {{")
    }
}

fn with_switches(source: &str, mut edits: Vec<Edit<'_>>) -> PlantedFile {
    edits.sort_by_key(|edit| Reverse(edit.found.start));
    // At one position, switches close first. Then the widest switch opens.
    let mut insertions = BTreeMap::new();
    for edit in &edits {
        let Range { start, end } = edit.switched;
        insertions.insert(
            (start, Some(Reverse(end)), edit.name),
            edit.opening(source, &edits),
        );
        insertions.insert((end, None, edit.name), "})".to_owned());
    }
    let (mut file, mut copied) = (PlantedFile::default(), 0);
    for ((at, _, name), code) in insertions {
        file.text += &source[copied..at];
        let start = file.text.len();
        file.text += &code;
        file.bugs.push((name.to_owned(), start..file.text.len()));
        copied = at;
    }
    file.text += &source[copied..];
    file
}

/// The one place of `find`. White space is ignored, so that a table survives new line breaks.
fn locate(source: &str, find: &str) -> Result<Range<usize>, String> {
    let dense = |text: &str| -> (Vec<usize>, Vec<u8>) {
        let bytes = text.bytes().enumerate();
        bytes
            .filter(|(_, byte)| !byte.is_ascii_whitespace())
            .unzip()
    };
    let ((offsets, text), (_, wanted)) = (dense(source), dense(find));
    let last = wanted
        .len()
        .checked_sub(1)
        .ok_or("`find` is empty; copy a text from the file")?;
    let starts = (0..text.len()).filter(|at| text[*at..].starts_with(&wanted));
    match &Vec::from_iter(starts.map(|at| offsets[at]..offsets[at + last] + 1))[..] {
        [] => Err("`find` does not occur; copy its text from the file as it is now".to_owned()),
        [place] => Ok(place.clone()),
        places => {
            let lines = Vec::from_iter(
                places
                    .iter()
                    .map(|it| source[..it.start].split('\n').count()),
            );
            Err(format!(
                "`find` occurs in the lines {lines:?}; lengthen it until it occurs once"
            ))
        }
    }
}

/// The body of the innermost function around `found`, if that body can be doubled. The source has
/// rustfmt's layout: a function ends at the next brace with the indentation of its first line.
fn body_around(source: &str, found: &Range<usize>) -> Option<Range<usize>> {
    let mut keywords = source[..found.start].rmatch_indices("fn ");
    let (signature, body) = keywords.find_map(|(at, _)| {
        let before = source[..at].rsplit('\n').next()?;
        let indentation = &before[..before.len() - before.trim_start().len()];
        let start = at + source[at..].find("{\n")? + 1;
        let end = start + source[start..].find(&format!("\n{indentation}}}"))? + 1;
        let signature = &source[at..start];
        let has_body = !signature.contains(";\n") && !signature.contains("}\n");
        let is_code = !before.contains(['/', '"']);
        (is_code && has_body && contains(&(start..end), found)).then_some((signature, start..end))
    })?;
    let returned = signature.split_once("->").unwrap_or_default().1;
    (!returned.contains("impl ")).then_some(body)
}

fn contains(outer: &Range<usize>, inner: &Range<usize>) -> bool {
    outer.start <= inner.start && inner.end <= outer.end
}
