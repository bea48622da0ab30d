//! All tests that run whole scenarios, in one binary, so that the code of a node is compiled and
//! linked only once for them.

mod command;
mod example;
mod files;
mod moments;
mod museum;
mod nights;
mod pages;
mod processes;
mod reference;
mod scenarios;
mod traffic;

#[test]
fn readme_shows_the_example() {
    let (readme, example) = (include_str!("../../README.md"), include_str!("example.rs"));
    assert!(readme.contains(&format!("```rust\n{example}```")));
}
