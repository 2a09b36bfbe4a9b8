//! A barrier whose upstream group never commits.

use super::*;

/// A cluster in which every topic has one partition with this log, or none exists.
struct Logs(Result<Option<LogRange>, ClientError>);

fn logs(start: i64, end: i64) -> Logs {
    Logs(Ok(Some(LogRange { start, end })))
}

impl UpstreamQueries for Logs {
    fn partitions(
        &mut self,
        _: &str,
        topics: &[Arc<str>],
    ) -> Result<Vec<TopicPartition>, ClientError> {
        let partition = TopicPartition::new(Arc::clone(&topics[0]), 0);
        Ok(Vec::from_iter(self.0.clone()?.map(|_| partition)))
    }

    fn log_ranges(
        &mut self,
        _: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<LogRange>, ClientError> {
        let log = |_| self.0.clone()?.ok_or_else(ClientError::timed_out);
        partitions.iter().map(log).collect()
    }

    fn committed(
        &mut self,
        _: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<Option<HoleMap>>, ClientError> {
        Ok(vec![None; partitions.len()])
    }
}

/// Returns the outcome of a wait that lasts for an hour in each of these clusters.
fn outcome(clusters: impl IntoIterator<Item = Logs>) -> Option<BarrierOutcome> {
    let group = UpstreamGroup {
        id: "upstream".into(),
        sources: vec!["source".into()],
    };
    let (mut barrier, mut now) = (Barrier::new(0, &[group]), Timestamp::ZERO);
    for mut cluster in clusters {
        barrier.begin([TopicPartition::new("merged", 0)].into_iter(), now);
        barrier.poll(&mut cluster, now);
        now = now.after(Duration::from_secs(3600));
        if barrier.outcome.is_none() {
            assert!(barrier.poll(&mut cluster, now));
        }
    }
    barrier.outcome
}

#[test]
fn records_and_outages_are_awaited_without_limit() {
    let outage = || Logs(Err(ClientError::timed_out()));
    for clusters in [[logs(0, 5), logs(4, 5)], [outage(), outage()]] {
        let Some(BarrierOutcome::Unfinished(wait)) = outcome(clusters) else {
            panic!("the wait has ended");
        };
        assert_eq!(
            wait.progress_at.since(Timestamp::ZERO) > Duration::ZERO,
            wait.error.is_none()
        );
    }
}

#[test]
fn deleted_records_are_not_awaited() {
    for after in [logs(5, 9), logs(0, 0), Logs(Ok(None))] {
        let outcome = outcome([logs(0, 5), after]);
        assert!(
            matches!(outcome, Some(BarrierOutcome::Passed(_))),
            "{outcome:?}"
        );
    }
}

#[test]
fn missing_acl_ends_the_wait() {
    let outcome = outcome([Logs(Err(ClientError::topic_unauthorized("source")))]);
    assert!(
        matches!(outcome, Some(BarrierOutcome::Denied { .. })),
        "{outcome:?}"
    );
}
