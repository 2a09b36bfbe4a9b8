//! The cases: the records, the work of the handlers, and the contenders.

use std::time::Duration;

use crate::contend::{Contender, Work};
use crate::topics::{Load, Named};

/// Cases that share a table on the page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Part {
    /// Handlers that do nothing, which shows the cost of a record.
    Nothing,
    /// Handlers that keep a core busy.
    Spinning,
    /// Handlers that wait, as for a remote service.
    Waiting,
    /// Causal delivery beside plain delivery.
    Causal,
    /// Outputs in transactions.
    ExactlyOnce,
    /// Folds of `keyway-stages`, and the restore of their state.
    Stages,
    /// The delay of fast keys beside slow ones.
    SlowKeys,
}

/// One comparison.
#[derive(Debug, Clone)]
pub struct Case {
    /// The name for `--only`.
    pub name: String,
    /// The title on the page.
    pub title: String,
    /// The table that shows it.
    pub part: Part,
    /// The records to read.
    pub load: Load,
    /// The work of a handler.
    pub work: Work,
    /// The number of concurrent handlers; `None` for each contender's default.
    pub at_once: Option<u32>,
    /// The contenders. The first is the peer: the others' figures are also given as ratios to its own.
    pub contenders: Vec<Contender>,
}

const FEW_KEYS: u64 = 10_000;
const MANY_KEYS: u64 = 1_000_000;

/// The contenders that can run handlers without any work, peer first.
const FAST: [Contender; 6] = [
    Contender::Poll,
    Contender::Stream,
    Contender::Java,
    Contender::Key,
    Contender::Partition,
    Contender::Unordered,
];

/// Returns all cases. The largest topics have `records` records. Cases with slow handlers have fewer.
pub fn all(records: u64) -> Vec<Case> {
    let mut cases = vec![
        nothing("nothing", 8, FEW_KEYS, records),
        nothing("nothing-million-keys", 8, MANY_KEYS, records),
        nothing("nothing-1000-partitions", 1_000, FEW_KEYS, records),
        spinning(5, records / 10),
        spinning(50, records / 50),
    ];
    for millis in [1, 5] {
        let at_once = [16, 64, 256, 1_024, 10_000];
        cases.extend(at_once.map(|at_once| waiting(millis, at_once, 8, records)));
    }
    cases.push(waiting(1, 256, 1_000, records));
    cases.extend([
        causal("causal-nothing", "no causes", Named::Nothing, records),
        causal("causal-past", "8 causes, all settled", Named::Past, records),
        causal(
            "causal-recent",
            "8 causes, 2,000 records back: a backlog of two topics that name each other",
            Named::Recent,
            records / 2,
        ),
        exactly_once(records / 10),
        folds("stages-new-keys", records / 5, records / 5),
        folds("stages-few-keys", 1_000, records / 5),
        restore(records),
        slow_keys(records / 125),
    ]);
    cases
}

fn keyed(partitions: i32, keys: u64, records: u64) -> Load {
    Load::Keyed {
        partitions,
        keys,
        records,
    }
}

fn nothing(name: &str, partitions: i32, keys: u64, records: u64) -> Case {
    Case {
        name: name.to_owned(),
        title: format!(
            "{} partitions, {} keys",
            grouped(partitions as u64),
            grouped(keys)
        ),
        part: Part::Nothing,
        load: keyed(partitions, keys, records),
        work: Work::Nothing,
        at_once: None,
        contenders: FAST.to_vec(),
    }
}

fn spinning(micros: u64, records: u64) -> Case {
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
    Case {
        name: format!("spin-{micros}us"),
        title: format!("{micros} µs on {cores} cores"),
        part: Part::Spinning,
        load: keyed(8, FEW_KEYS, records),
        work: Work::Spin(Duration::from_micros(micros)),
        at_once: Some(cores),
        contenders: FAST.to_vec(),
    }
}

/// Creates a case with waiting handlers. The order of partitions is measured only with many partitions, since each of
/// them runs one record at a time.
fn waiting(millis: u64, at_once: u32, partitions: i32, records: u64) -> Case {
    let mut contenders = vec![
        Contender::Stream,
        Contender::Java,
        Contender::Key,
        Contender::Unordered,
    ];
    let (mut name, mut title) = (
        format!("wait-{millis}ms-{at_once}"),
        format!("{millis} ms, {} at once", grouped(at_once.into())),
    );
    if partitions > 8 {
        name += &format!("-{partitions}-partitions");
        title += &format!(", {} partitions", grouped(partitions as u64));
        contenders.insert(3, Contender::Partition);
    }
    // Of a million records, as many as take a second when nothing but the waits takes time.
    let of_a_second = u64::from(at_once) * records / 1_000 / millis;
    Case {
        name,
        title,
        part: Part::Waiting,
        load: keyed(partitions, FEW_KEYS, of_a_second.clamp(1_000, records / 4)),
        work: Work::Wait(Duration::from_millis(millis)),
        at_once: Some(at_once),
        contenders,
    }
}

fn causal(name: &str, title: &str, causes: Named, records: u64) -> Case {
    Case {
        name: name.to_owned(),
        title: title.to_owned(),
        part: Part::Causal,
        load: Load::Two { causes, records },
        work: Work::Nothing,
        at_once: None,
        contenders: vec![Contender::Key, Contender::Causal],
    }
}

fn exactly_once(records: u64) -> Case {
    Case {
        name: "exactly-once".to_owned(),
        title: "an output for each record, a transaction every 100 ms, 256 at once".to_owned(),
        part: Part::ExactlyOnce,
        load: keyed(8, FEW_KEYS, records),
        work: Work::Nothing,
        at_once: Some(256),
        contenders: vec![Contender::JavaTransactional, Contender::Transactional],
    }
}

/// Creates a case with folds. One without outputs is measured only if no key repeats, since its entries are counted.
fn folds(name: &str, keys: u64, records: u64) -> Case {
    let mut contenders = vec![Contender::Transactional, Contender::Fold];
    contenders.extend((keys == records).then_some(Contender::StateOnly));
    Case {
        name: name.to_owned(),
        title: format!("{} keys", grouped(keys)),
        part: Part::Stages,
        load: keyed(8, keys, records),
        work: Work::Nothing,
        at_once: None,
        contenders,
    }
}

fn restore(records: u64) -> Case {
    Case {
        name: "stages-restore".to_owned(),
        title: "a changelog with one entry for each key".to_owned(),
        part: Part::Stages,
        load: Load::Changelog { records },
        work: Work::Nothing,
        at_once: None,
        contenders: vec![Contender::Poll, Contender::Restore, Contender::Restart],
    }
}

fn slow_keys(records: u64) -> Case {
    Case {
        name: "slow-keys".to_owned(),
        title: "2,000 records a second, 256 at once".to_owned(),
        part: Part::SlowKeys,
        load: Load::Own { records },
        work: Work::Nothing,
        at_once: None,
        contenders: vec![Contender::AllFast, Contender::SomeSlow],
    }
}

/// Writes a number with commas between thousands.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place) % 3 == 0 {
            text.push(',');
        }
        text.push(digit);
    }
    text
}
