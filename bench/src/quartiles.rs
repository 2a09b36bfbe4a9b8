//! Medians and quartiles.

/// The quartiles of fewer samples would lie between them, and hide how much they differ.
const MIN_SAMPLES: usize = 5;

/// The median and the quartiles of a sample. With fewer than five values, it has their range instead.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Quartiles {
    /// The lower quartile, or the min.
    pub low: f64,
    /// The median.
    pub median: f64,
    /// The upper quartile, or the max.
    pub high: f64,
}

impl Quartiles {
    /// Returns `None` for an empty sample.
    pub fn of(samples: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut sorted: Vec<f64> = samples.into_iter().collect();
        sorted.sort_by(f64::total_cmp);
        let last = sorted.len().checked_sub(1)?;
        let at = |share: f64| {
            let index = last as f64 * share;
            let (below, above) = (
                sorted[index.floor() as usize],
                sorted[index.ceil() as usize],
            );
            below + (above - below) * index.fract()
        };
        let tail = if sorted.len() < MIN_SAMPLES {
            0.0
        } else {
            0.25
        };
        Some(Self {
            low: at(tail),
            median: at(0.5),
            high: at(1.0 - tail),
        })
    }
}
