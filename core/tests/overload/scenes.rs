//! Compares figures of the model with their targets. Each is the mean of ten seeds, and is printed with its range.

use std::ops::Range;

use super::model::UNIQUE;

const SEEDS: u64 = 10;

/// A figure's name, and the range that its mean must be in.
pub(super) type Target = (&'static str, Range<f64>);

pub(super) const fn at_least(name: &'static str, min: f64) -> Target {
    (name, min..f64::MAX)
}

pub(super) const fn below(name: &'static str, max: f64) -> Target {
    (name, 0.0..max)
}

/// Collects the scenes that miss a target, so that one run shows all figures.
#[derive(Default)]
pub(super) struct Scenes(Vec<String>);

impl Scenes {
    pub(super) fn play<const N: usize>(
        &mut self,
        scene: &str,
        targets: [Target; N],
        figures: impl Fn(u64) -> [f64; N],
    ) {
        let rows = Vec::from_iter((1..=SEEDS).map(figures));
        let (mut line, mut is_met) = (scene.replace(&UNIQUE.to_string(), "unique"), true);
        for (column, (name, range)) in targets.iter().enumerate() {
            let mut values = Vec::from_iter(rows.iter().map(|row| row[column]));
            values.sort_by(f64::total_cmp);
            let mean = values.iter().sum::<f64>() / values.len() as f64;
            let (min, max) = (values[0], values[values.len() - 1]);
            line = format!("{line} | {name} {mean:.2} ({min:.2} to {max:.2})");
            is_met &= range.contains(&mean);
        }
        println!("{line}");
        self.0.extend((!is_met).then_some(line));
    }

    #[track_caller]
    pub(super) fn assert_met(self) {
        assert!(self.0.is_empty(), "missed:\n{}", self.0.join("\n"));
    }
}
