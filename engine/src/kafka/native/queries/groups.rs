//! The question for a cluster's consumer groups.

use std::time::Duration;

use rdkafka_sys::{self as sys, rd_kafka_admin_op_t};

use super::{Client, Failure, Options, Queue, answer, array, raw};

impl Client {
    /// Asks each broker for the consumer groups that it coordinates. Fails if one does not answer, since its groups would be
    /// missing. librdkafka leaves out groups of other kinds, such as those of Kafka Connect.
    pub(crate) fn group_names(&self, timeout: Duration) -> Result<Vec<String>, Failure> {
        let operation = rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_LISTCONSUMERGROUPS;
        let options = Options::new(self, operation, timeout)?;
        let queue = Queue::new(self);
        // SAFETY: live client, options and queue.
        unsafe {
            sys::rd_kafka_ListConsumerGroups(self.handle(), options.0.as_ptr(), queue.0.as_ptr());
        }
        let event = answer(&queue, timeout)?;
        // SAFETY: the result and all that it points to belong to the event, which lives to the end.
        unsafe {
            let result = sys::rd_kafka_event_ListConsumerGroups_result(event.0.as_ptr());
            if result.is_null() {
                let code = sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR__BAD_MSG;
                return Err(Failure::of_code(code as i32));
            }
            let mut count = 0;
            let errors = sys::rd_kafka_ListConsumerGroups_result_errors(result, &mut count);
            for &error in array(errors.cast_const(), count) {
                raw::peek_error(error)?;
            }
            let groups = sys::rd_kafka_ListConsumerGroups_result_valid(result, &mut count);
            let name = |&group| raw::owned(sys::rd_kafka_ConsumerGroupListing_group_id(group));
            Ok(array(groups.cast_const(), count)
                .iter()
                .filter_map(name)
                .collect())
        }
    }
}
