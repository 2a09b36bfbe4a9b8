//! Moves partitions between nodes.

use super::{Cluster, WAIT_TIMEOUT};
use crate::wait;

impl Cluster {
    /// Reassigns a partition to all nodes but its leader, and waits until one of them leads it. This is a raw request, since
    /// librdkafka has no API for it.
    pub fn move_leader(&self, topic: &str, partition: i32) {
        let leader = wait::until("a leader", WAIT_TIMEOUT, || self.leader(topic, partition));
        let nodes = self.other_nodes(leader);
        let replicas = nodes.iter().flat_map(|&node| (node as i32).to_be_bytes());
        assert!(topic.len() < 127, "the length of {topic} takes one byte");
        // A compact string or array begins with its length plus one.
        let request = [
            // AlterPartitionReassignments, version 0, correlation id 1, no client id, no tagged fields.
            &[0, 45, 0, 0, 0, 0, 0, 1, 0xff, 0xff, 0][..],
            &(WAIT_TIMEOUT.as_millis() as i32).to_be_bytes(),
            &[2, topic.len() as u8 + 1],
            topic.as_bytes(),
            &[2],
            &partition.to_be_bytes(),
            &[nodes.len() as u8 + 1],
            &Vec::from_iter(replicas),
            // No tagged fields of the partition, the topic or the request.
            &[0, 0, 0],
        ];
        // Correlation id, tagged fields, throttle time, and the error code.
        assert_eq!(self.raw_request(&request.concat())[9..11], [0, 0]);
        wait::until("another leader", WAIT_TIMEOUT, || {
            self.leader(topic, partition).filter(|now| *now != leader)
        });
    }
}
