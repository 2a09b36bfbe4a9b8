//! Detects that the brokers' addresses now lead to another cluster, as after a failover to a mirror.
//!
//! librdkafka only logs this, and the mirror's topics would look recreated. The member stops, since its positions, producer
//! ids, fencing tokens and restored state all belong to the old cluster.

use super::Topics;
use crate::cluster::Cluster;
use crate::kafka::ClientError;

impl Topics {
    /// Returns an error if the cluster id has changed since the last call.
    pub(crate) fn check_cluster_id(&mut self, cluster: &impl Cluster) -> Result<(), ClientError> {
        let Some(new) = cluster.cluster_id() else {
            return Ok(());
        };
        let result = match &self.cluster_id {
            Some(old) if *old != new => Err(ClientError::cluster_changed(old, &new)),
            _ => Ok(()),
        };
        self.cluster_id = Some(new);
        result
    }
}
