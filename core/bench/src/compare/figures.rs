//! The measured values of one system, by name, over all rounds.

use std::collections::BTreeMap;

/// All values of each figure. Failures are counted beside them and never dropped.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Figures {
    values: BTreeMap<String, Vec<f64>>,
    /// The number of failed requests of each load that had any.
    pub(super) errors: BTreeMap<String, u64>,
}

impl Figures {
    pub(super) fn add(&mut self, name: impl Into<String>, value: f64) {
        self.values.entry(name.into()).or_default().push(value);
    }

    pub(super) fn add_errors(&mut self, load: &str, errors: u64) {
        if errors > 0 {
            *self.errors.entry(load.into()).or_default() += errors;
        }
    }

    /// The median. For an even number of values, the mean of the middle two.
    pub(super) fn median(&self, name: &str) -> Option<f64> {
        let mut values = self.values.get(name)?.clone();
        values.sort_by(f64::total_cmp);
        let (lower, upper) = ((values.len() - 1) / 2, values.len() / 2);
        Some(f64::midpoint(values[lower], values[upper]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_the_middle() {
        let mut figures = Figures::default();
        assert_eq!(figures.median("x"), None);
        for value in [9.0, 1.0, 5.0] {
            figures.add("x", value);
        }
        assert_eq!(figures.median("x"), Some(5.0));
        figures.add("x", 7.0);
        assert_eq!(figures.median("x"), Some(6.0));
    }

    #[test]
    fn errors_are_summed_and_none_are_not_listed() {
        let mut figures = Figures::default();
        figures.add_errors("put", 0);
        figures.add_errors("get", 2);
        figures.add_errors("get", 3);
        assert_eq!(Vec::from_iter(figures.errors), [("get".to_owned(), 5)]);
    }
}
