//! The cases with TLS, three brokers or a state store on disk, each with a small and a large input.

use super::outputs::{fold_case, restore_case};
use super::{Case, ClusterKind, FEW_KEYS, Setup, noop_case, with_separators};
use crate::contender::Contender;

/// Returns the cases. Those of one cluster are adjacent, so that it starts once.
pub(super) fn deployment_cases(records: u64) -> Vec<Case> {
    let mut cases = Vec::new();
    for (prefix, title, cluster) in [
        ("tls", "over TLS", ClusterKind::Tls),
        ("three-brokers", "three brokers", ClusterKind::ThreeReplicas),
    ] {
        for (size, partitions, records) in [("small", 8, records / 10), ("large", 96, records * 2)]
        {
            let case = noop_case(&format!("{prefix}-{size}"), partitions, FEW_KEYS, records);
            cases.push(Case {
                title: format!("{}, {title}", case.title),
                setup: Setup {
                    cluster,
                    ..Setup::default()
                },
                contenders: vec![Contender::Poll, Contender::Key],
                ..case
            });
        }
    }
    for (size, keys) in [("small", records / 20), ("large", records)] {
        cases.extend(disk_cases(size, keys));
    }
    cases
}

fn disk_cases(size: &str, keys: u64) -> [Case; 2] {
    let title = format!("{} keys, in memory and on disk", with_separators(keys));
    [
        Case {
            title: title.clone(),
            contenders: vec![
                Contender::TransactionLoop,
                Contender::StateOnly,
                Contender::StateOnDisk,
            ],
            ..fold_case(&format!("disk-fold-{size}"), keys, keys)
        },
        Case {
            name: format!("disk-restore-{size}"),
            title: format!("a changelog of {title}"),
            contenders: vec![
                Contender::Poll,
                Contender::Restore,
                Contender::RestoreOnDisk,
            ],
            ..restore_case(keys)
        },
    ]
}
