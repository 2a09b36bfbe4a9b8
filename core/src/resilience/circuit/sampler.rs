//! Counts the probes, so that successive ones sample different lanes.

/// The lanes from which a probe is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeCandidates {
    NeverFailed,
    /// All but those that were in flight at the start of an outage.
    WithoutStrikes,
    All,
}

/// The number of probes chosen from each set of candidates.
#[derive(Debug, Default)]
pub(crate) struct ProbeSampler {
    never_failed: u32,
    all: u32,
}

impl ProbeSampler {
    pub(crate) fn count(&self, candidates: ProbeCandidates) -> u32 {
        match candidates {
            ProbeCandidates::NeverFailed => self.never_failed,
            ProbeCandidates::WithoutStrikes | ProbeCandidates::All => self.all,
        }
    }

    pub(crate) fn record(&mut self, candidates: ProbeCandidates) {
        let count = match candidates {
            ProbeCandidates::NeverFailed => &mut self.never_failed,
            ProbeCandidates::WithoutStrikes | ProbeCandidates::All => &mut self.all,
        };
        *count = count.wrapping_add(1);
    }

    /// Returns the candidates for a scheduled probe when early probes are off: every third samples all lanes.
    pub(crate) fn scheduled_candidates(&self) -> ProbeCandidates {
        if self.never_failed / 2 > self.all {
            return ProbeCandidates::All;
        }
        ProbeCandidates::NeverFailed
    }
}
