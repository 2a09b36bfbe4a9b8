//! Adds the pruned ranges of receipts to finished offset metadata, so that they take no space from anything else.

use keyway_causal::sections_of;
use keyway_offsets::Limits;
use keyway_rider::Rider;
use keyway_rider::pruned::with_rider;

use super::encoder::EncodedMetadata;

impl EncodedMetadata {
    /// Adds the section if it fits. `stored` is the committed rider if nothing but the rider can have changed.
    pub(super) fn add_pruned_ranges(
        &mut self,
        section: &[u8],
        stored: Option<&Rider>,
        limits: &Limits,
    ) {
        // Such metadata may rely on not being sent, so that the stored rider stays.
        if self.text.stripped || (self.is_unchanged && stored != Some(&self.rider)) {
            return;
        }
        let mut sections = sections_of(&self.rider);
        sections.pruned_ranges = Some(section.to_vec());
        let rider = sections.encode();
        if let Some(text) = with_rider(&self.text.text, &rider, limits) {
            (self.text.text, self.rider) = (text, Rider::Present(rider));
            self.is_unchanged = stored == Some(&self.rider);
        }
    }
}
