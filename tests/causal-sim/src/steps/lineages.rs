//! The services outside the group in a run with lineages. Each write is one request, with a clock of its own.

use keyway_causal::{CausalClock, CausesView, Lineage, Position};

use crate::coverage::Event;
use crate::invariants::{Violation, stamp};
use crate::record::{Headers, TrueCauses};
use crate::world::World;

/// Returns the headers and the true causes of a service's next record.
pub(super) fn next_request(
    world: &mut World,
    producer: usize,
) -> Result<(Headers, TrueCauses), Violation> {
    // A batch of 100 has more ancestors than a lineage can name one by one.
    let count = world
        .rng
        .pick(&[0, 0, 0, 0, 1, 1, 1, 1, 1, 1, 1, 2, 2, 3, 100]);
    let span = count.max(6);
    let readable = (0..world.records.len()).rev();
    let readable = readable.filter(|at| world.is_in_log(*at) && !world.records[*at].is_malformed);
    let recent: Vec<_> = readable.take(span).collect();
    let inputs: Vec<_> = if count < recent.len() {
        (0..count).map(|_| world.rng.pick(&recent)).collect()
    } else {
        recent
    };
    let mut clock = CausalClock::new().with_lineage();
    let mut causes = TrueCauses::default();
    for number in &inputs {
        let input = &world.records[*number];
        let channel = world.broker.channels[input.chan].channel;
        let position = Position::new(input.offset).expect("a valid log offset");
        clock
            .observe(channel, position, input.headers.iter())
            .expect("a valid header");
        causes.add(*number, &input.causes);
    }
    let copied = inputs
        .first()
        .and_then(|input| world.records[*input].headers.lineage.clone());
    let kind = world.rng.below(16);
    if kind < 2 {
        // The service keeps state, so its output depends on all that it has read before.
        let state = &world.producers[producer];
        clock.absorb(&CausalClock::resume(&state.stamp()).expect("a valid header"));
        causes.add_all_of(&state.dependencies);
    }
    let mut headers = Headers::of(&clock);
    if kind >= 6 {
        // Like the engine, the service stamps all that it has read, and only the lineage is the request's.
        let state = &world.producers[producer];
        let stamp = clock.stamp();
        let narrow = CausesView::parse(&stamp).expect("a valid header");
        let lineage = Lineage::find(headers.iter(), &narrow).expect("a valid lineage");
        clock.absorb(&CausalClock::resume(&state.stamp()).expect("a valid header"));
        causes.seen.add_all(&state.dependencies);
        headers = Headers::stamped(clock.stamp());
        headers.lineage = lineage
            .and_then(|it| it.encode(&clock.stamp()))
            .map(Into::into);
    }
    stamp::check_lineage(world, &headers, &causes.ancestors)?;
    if kind == 0 {
        // It also predates lineages, and copies the headers of its input.
        world
            .coverage
            .hit_many(Event::LineageCopied, u64::from(copied.is_some()));
        headers.lineage = copied;
    } else if inputs.len() > 64 {
        world.coverage.hit(Event::LineageFull);
    }
    Ok((headers, causes))
}
