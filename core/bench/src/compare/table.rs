//! The figures of both systems and the targets, in Markdown.

use super::figures::Figures;
use super::plan::{Figure, Selection};
use super::program::Program;
use quorate_cli::processes::Program as _;

/// Returns the whole table, with the versions above it and the errors below it.
pub(super) fn markdown(measured: &[(Program, Figures)], selection: &Selection) -> String {
    let of = |wanted: fn(&Program) -> bool| measured.iter().find(|(program, _)| wanted(program));
    let etcd = of(|program| matches!(program, Program::Etcd(_)));
    let ours = of(|program| matches!(program, Program::Quorate(_)));
    let mut text = String::new();
    for (program, _) in measured {
        let version = program.version();
        let version = version.as_deref().unwrap_or("version unknown");
        text += &format!("* {}: {version}\n", program.name());
    }
    text += "\n| figure | etcd | quorate | ratio | target | |\n|---|--:|--:|--:|---|---|\n";
    for figure in selection.figures() {
        let [etcd, ours] = [etcd, ours].map(|of| of?.1.median(&figure.name));
        text += &row(&figure, etcd, ours);
    }
    for (program, figures) in measured {
        for (load, errors) in &figures.errors {
            let name = program.name();
            text += &format!("\n{name} answered {errors} requests of `{load}` with errors.\n");
        }
    }
    text
}

/// One line of a table. `etcd` is the figure of the other system.
pub(super) fn row(figure: &Figure, etcd: Option<f64>, ours: Option<f64>) -> String {
    let decimals = figure.decimals;
    let shown =
        |value: Option<f64>| value.map_or("–".into(), |value| format!("{value:.decimals$}"));
    let ratio = match (etcd, ours) {
        (Some(etcd), Some(ours)) if etcd > 0.0 => format!("{:.2}", ours / etcd),
        _ => "–".into(),
    };
    let (name, target) = (&figure.name, figure.target);
    let (target, verdict) = (target.words(), target.judge(etcd, ours));
    let (etcd, ours) = (shown(etcd), shown(ours));
    format!("| {name} | {etcd} | {ours} | {ratio} | {target} | {verdict} |\n")
}

#[cfg(test)]
mod tests {
    use super::super::plan;
    use super::*;

    #[test]
    fn every_figure_has_a_row_even_if_nothing_was_measured() {
        let mut ours = Figures::default();
        ours.add(plan::START, 123.4);
        let all = Selection::new(&[]);
        let measured = [(Program::Quorate("/nowhere/quorate".into()), ours)];
        let text = markdown(&measured, &all);
        assert_eq!(text.matches("\n| ").count(), all.figures().len() + 1);
        assert!(
            text.contains("| one node, start to first write, ms | – | 123 | – | ≤ 300 | kept |")
        );
    }
}
