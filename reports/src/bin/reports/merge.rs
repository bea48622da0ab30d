//! Adds up soaks, and gathers the files of their failures in one folder.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_reports::files::{self, Document, Problem};
use quorate_reports::{SoakDocument, page};

/// Writes the sum of the soaks into the folder `out`, and prints whether it allows a release.
pub(crate) fn merge(paths: &[PathBuf], out: &Path) -> Result<(), Problem> {
    let mut sum: Option<SoakDocument> = None;
    let mut sources: BTreeMap<String, PathBuf> = BTreeMap::new();
    for path in paths {
        let (folder, soaks) = read(path)?;
        for soak in soaks {
            for name in soak.files() {
                sources.insert(name.to_owned(), folder.join(name));
            }
            match &mut sum {
                Some(sum) => sum
                    .merge(soak)
                    .map_err(|error| format!("{}: {error}", path.display()))?,
                None => sum = Some(soak),
            }
        }
    }
    let sum = sum.ok_or("there is nothing to merge")?;
    files::create(out)?;
    for name in sum.files() {
        // A missing page must not cost the sum of a whole night.
        match files::text(&sources[name]) {
            Ok(text) => files::write(&out.join(name), &text)?,
            Err(problem) => eprintln!("reports: {problem}"),
        }
    }
    let text = sum.write().map_err(|error| error.to_string())?;
    files::write(&out.join("soak.json"), &text)?;
    let html = page::soak(&sum, &[]).map_err(|error| error.to_string())?;
    files::write(&out.join("index.html"), &html)?;
    println!("wrote {}", out.join("index.html").display());
    for (age, since, kind) in sum.ages() {
        println!("{age}, first found in {since}: {kind}");
    }
    println!("may we release? {}", sum.answer());
    Ok(())
}

/// The soaks of a file or a folder, and the folder that holds their files.
fn read(path: &Path) -> Result<(&Path, Vec<SoakDocument>), Problem> {
    let soak = |file: &Path| match files::read(file)? {
        Document::Soak(soak) => Ok(Some(*soak)),
        Document::Run(_) => Ok::<_, Problem>(None),
    };
    let (folder, listed) = match path.is_dir() {
        true => (path, files::list(path, &["json"])?),
        false => (path.parent().unwrap_or(path), vec![path.to_owned()]),
    };
    // A damaged file is an error here, because it may have held a failure.
    let mut soaks = Vec::new();
    for file in listed {
        soaks.extend(soak(&file)?);
    }
    match soaks.is_empty() {
        true => Err(format!("{}: there is no soak", path.display())),
        false => Ok((folder, soaks)),
    }
}
