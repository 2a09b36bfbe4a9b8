//! The README's example, word for word.

use keyway::{Builder, Causal, Output, Record};

pub(crate) fn billing(builder: Builder) -> Builder {
    builder
        .topics(["orders"])
        .handler(|order: &Record| Output::to("invoices").key_of(order).value("due"))
        .stamp_outputs()
}

pub(crate) fn timeline(builder: Builder) -> Builder {
    builder
        .topics(["orders", "invoices"])
        .handler(|record: &Record| println!("{}", record.id()))
        .causal(Causal::default())
}
