//! The problems and log lines of records that crash the member or a dependency.

use keyway_core::{CrashEvent, PartitionSlot, Timestamp};
use keyway_offsets::Offset;

use crate::base::runbook;
use crate::member::context::Context;
use crate::member::gate::EngineCore;
use crate::member::slots::Slots;
use crate::status::snapshot::{Trouble, TroubleKind};

/// The max number of crash suspects in the status. A real outage can leave as many as there are workers.
const MAX_LISTED_SUSPECTS: usize = 10;

/// Remembers when the problems began.
#[derive(Default)]
pub(super) struct Crashes {
    loop_since: Option<Timestamp>,
    suspects_since: Option<Timestamp>,
}

impl Crashes {
    pub(super) fn troubles(
        &mut self,
        core: &EngineCore,
        slots: &Slots,
        now: Timestamp,
    ) -> Vec<Trouble> {
        let loops = core.crash_loops();
        let suspects: Vec<_> = core.crash_suspects().take(MAX_LISTED_SUSPECTS).collect();
        let lasting = |since: &mut Option<Timestamp>, is_ongoing: bool| {
            *since = since.or(Some(now)).filter(|_| is_ongoing);
            now.since(since.unwrap_or(now))
        };
        let in_loop = Trouble::new(
            TroubleKind::CrashLoop,
            lasting(&mut self.loop_since, !loops.is_empty()),
        );
        let suspected = lasting(&mut self.suspects_since, !suspects.is_empty());
        let loops = loops.iter().map(|its| Trouble {
            offset: its.suspect.map(Offset::get),
            error: Some(format!("crashes in a row: {}", its.crashes)),
            ..in_loop.clone().at(slots.partition(its.slot), 0)
        });
        let suspects = suspects.iter().map(|(slot, offset)| {
            Trouble::new(TroubleKind::CrashSuspect, suspected)
                .at(slots.partition(*slot), offset.get())
        });
        loops.chain(suspects).collect()
    }
}

/// Logs a step of the crash guard.
pub(crate) fn log_crash_event(core: &EngineCore, cx: &mut Context, event: CrashEvent) {
    match event {
        CrashEvent::LedgerIgnored(slot) => log_ignored(cx, slot),
        CrashEvent::Crashed(slot, crashes) => {
            let partition = cx.slots.partition(slot);
            tracing::warn!(
                topic = &*partition.topic,
                %partition,
                offset = core.base(slot).get(),
                crashes,
                runbook = runbook::CRASH_LOOP,
                "the partition's previous owner has crashed or lost its session. After two crashes in a row, records \
                 start in waves"
            );
        }
        CrashEvent::InWave(slot, offset) => {
            let partition = cx.slots.partition(slot);
            let (topic, offset) = (&*partition.topic, offset.get());
            tracing::debug!(topic, %partition, offset, "the record starts in a wave");
        }
        CrashEvent::Alone(slot, offset, crashes) => {
            let partition = cx.slots.partition(slot);
            tracing::info!(
                topic = &*partition.topic,
                %partition,
                offset = offset.get(),
                crashes_alone = crashes,
                "the record was running at a crash, and now runs alone"
            );
        }
        CrashEvent::Blamed(slot, offset) => log_blamed(cx, slot, offset),
        CrashEvent::NoCulprit => tracing::warn!(
            runbook = runbook::CRASH_LOOP,
            "no record of the crashed wave crashes this member alone. If they crash it together, as through their \
             total memory, lower the concurrency"
        ),
        CrashEvent::Recovered => {
            tracing::info!("the crash loop is over: records no longer start in waves");
        }
    }
}

fn log_ignored(cx: &Context, slot: PartitionSlot) {
    let partition = cx.slots.partition(slot);
    tracing::warn!(
        topic = &*partition.topic,
        %partition,
        runbook = runbook::CRASH_LOOP,
        "ignoring a failure ledger that is damaged, of a later version, or stored for another offset: crashes and \
         attempts are counted from zero"
    );
}

fn log_blamed(cx: &mut Context, slot: PartitionSlot, offset: Offset) {
    let partition = cx.slots.partition(slot);
    tracing::error!(
        topic = &*partition.topic,
        %partition,
        offset = offset.get(),
        runbook = runbook::CRASH_LOOP,
        "the process crashed each time this record ran alone: it is given up without a call"
    );
    let text = format!(
        "{}/{}/{offset}: it crashes the process",
        partition.topic, partition.partition
    );
    cx.record_event("given_up", text);
}
