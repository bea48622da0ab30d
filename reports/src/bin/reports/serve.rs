//! Shows a folder in a browser on this machine.
//!
//! Only reports that stand in the folder itself are served, by name. The server listens on loopback
//! and answers only requests whose `Host` is loopback, so that a web page with a DNS name of its
//! own for 127.0.0.1 gets nothing.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate_reports::files::{self, Problem};
use quorate_reports::page;

use crate::perform::render;

/// The longest head of a request.
const HEAD: u64 = 8 << 10;
/// How long a client may take to send its request or to read the answer.
const TIMEOUT: Duration = Duration::from_secs(10);
/// More connections than this are closed.
const MOST: usize = 32;

/// An answer: its status and an HTML text.
type Answer = (&'static str, String);

/// Serves the folder until the program is ended.
pub(crate) fn serve(folder: &Path, port: u16) -> Result<(), Problem> {
    files::list(folder, &[])?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let listener = listener.map_err(|error| format!("port {port}: {error}"))?;
    let address = listener.local_addr().map_err(|error| error.to_string())?;
    println!("{} is shown at http://{address}/", folder.display());
    let open = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for stream in listener.incoming().flatten() {
            if open.fetch_add(1, Ordering::Relaxed) >= MOST {
                open.fetch_sub(1, Ordering::Relaxed);
                continue;
            }
            let open = &open;
            scope.spawn(move || {
                // The client may be gone. The server continues.
                let _ = converse(stream, folder);
                open.fetch_sub(1, Ordering::Relaxed);
            });
        }
    });
    Ok(())
}

fn converse(mut stream: TcpStream, folder: &Path) -> io::Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    let head = head(&stream)?;
    let (status, text) = answer(&head, folder);
    write!(
        stream,
        "HTTP/1.1 {status}\r\ncontent-type: text/html; charset=utf-8\r\ncontent-length: {}\r\n\
         x-content-type-options: nosniff\r\ncache-control: no-store\r\nconnection: close\r\n\r\n",
        text.len()
    )?;
    stream.write_all(text.as_bytes())
}

/// The lines of a request up to the empty one.
fn head(stream: &TcpStream) -> io::Result<Vec<String>> {
    let lines = BufReader::new(stream.take(HEAD)).lines();
    let is_head = |line: &io::Result<String>| line.as_ref().map_or(true, |line| !line.is_empty());
    lines.take_while(is_head).collect()
}

/// The answer to a request.
fn answer(head: &[String], folder: &Path) -> Answer {
    let none = |status, text: &str| (status, text.to_owned());
    let request = head.first().map(String::as_str).unwrap_or_default();
    let Some(path) = request
        .strip_prefix("GET /")
        .and_then(|rest| rest.split(' ').next())
    else {
        return none("405 Method Not Allowed", "Only GET is answered.");
    };
    if !is_for_here(head) {
        return none(
            "403 Forbidden",
            "This is served to 127.0.0.1 and localhost only.",
        );
    }
    let named = |files: Vec<std::path::PathBuf>| {
        let mut files = files.into_iter();
        files.find(|file| file.file_name().is_some_and(|name| name == path))
    };
    let page = match path {
        "" => index(folder),
        "soaks" => render(folder),
        _ => match files::list(folder, &["html", "json"]).map(named) {
            Ok(Some(file)) => show(&file),
            Ok(None) => return none("404 Not Found", "There is no such page."),
            Err(problem) => Err(problem),
        },
    };
    match page {
        Ok(page) => ("200 OK", page),
        Err(problem) => ("500 Internal Server Error", page::plain(&problem)),
    }
}

/// Whether the `Host` of the request is loopback.
fn is_for_here(head: &[String]) -> bool {
    let hosts = head.iter().filter_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.eq_ignore_ascii_case("host").then(|| value.trim())
    });
    let mut names = hosts.map(|host| host.rsplit_once(':').map_or(host, |(name, _)| name));
    names
        .next()
        .is_some_and(|name| ["127.0.0.1", "localhost"].contains(&name))
}

/// A page as it is, and a document as a page.
fn show(file: &Path) -> Result<String, Problem> {
    match file.extension().is_some_and(|end| end == "json") {
        true => render(file),
        false => files::text(file),
    }
}

fn index(folder: &Path) -> Result<String, Problem> {
    let files = files::list(folder, &["html", "json"])?;
    let names = files.iter().filter_map(|file| file.file_name()?.to_str());
    let has_soaks = !files::soaks(folder)?.is_empty();
    page::index(&names.collect::<Vec<_>>(), has_soaks).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(lines: &[&str], folder: &Path) -> Answer {
        let lines: Vec<String> = lines.iter().map(|line| (*line).to_owned()).collect();
        answer(&lines, folder)
    }

    #[test]
    fn only_pages_of_the_folder_are_shown_and_only_to_this_machine() {
        let folder = tempfile::tempdir().unwrap();
        let inner = folder.path().join("inner");
        #[expect(clippy::disallowed_methods, reason = "a test on a real folder")]
        std::fs::create_dir_all(&inner).unwrap();
        files::write(&inner.join("a.html"), "the page").unwrap();
        files::write(&folder.path().join("secret.html"), "secret").unwrap();
        let here = "Host: 127.0.0.1:8383";
        assert_eq!(
            ask(&["GET /a.html HTTP/1.1", here], &inner),
            ("200 OK", "the page".to_owned())
        );
        assert!(ask(&["GET / HTTP/1.1", here], &inner).1.contains("a.html"));
        let refused = [
            (&["GET /../secret.html HTTP/1.1", here][..], "404"),
            (&["GET /%2e%2e/secret.html HTTP/1.1", here][..], "404"),
            (&["GET /a.html HTTP/1.1", "Host: evil.example"][..], "403"),
            (&["GET /a.html HTTP/1.1"][..], "403"),
            (&["POST /a.html HTTP/1.1", here][..], "405"),
            (&[][..], "405"),
        ];
        for (request, status) in refused {
            let answer = ask(request, &inner);
            assert!(answer.0.starts_with(status), "{request:?}: {answer:?}");
        }
    }
}
