//! A producer outside the group. It reads arbitrary records, and each record that it writes depends on all of them.

use keyway_causal::{Causes, Channel, Position};

use crate::bits::BitSet;
use crate::record::{Headers, Record};

/// One producer.
#[derive(Debug, Default)]
pub(crate) struct Producer {
    causes: Causes,
    pub(crate) dependencies: BitSet,
}

impl Producer {
    pub(crate) fn observe(&mut self, number: usize, record: &Record, channel: Channel) {
        if let Some(header) = &record.headers.stamp {
            self.causes
                .merge_all(&Causes::decode(header).expect("a valid header"));
        }
        let position = Position::new(record.offset).expect("a valid log offset");
        self.causes.merge(channel, position);
        self.dependencies.add_all(&record.causes.seen);
        self.dependencies.insert(number);
    }

    pub(crate) fn stamp(&self) -> Vec<u8> {
        self.causes.encode()
    }

    pub(crate) fn headers(&self, may_be_missing: bool) -> Headers {
        if may_be_missing && self.causes.is_empty() {
            return Headers::default();
        }
        Headers::stamped(self.stamp())
    }
}
