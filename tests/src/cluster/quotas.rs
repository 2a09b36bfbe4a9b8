//! Client quotas.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use super::{Cluster, WAIT_TIMEOUT};

impl Cluster {
    /// Sets a quota, such as `producer_byte_rate`, of one client id with a raw request, since librdkafka has no API for it.
    pub fn set_quota(&self, client_id: &str, name: &str, value: f64) {
        let string = |text: &str| [&(text.len() as i16).to_be_bytes(), text.as_bytes()].concat();
        let one = 1_i32.to_be_bytes();
        let request = [
            // AlterClientQuotas, version 0, correlation id 1, no client id.
            &[0, 49, 0, 0, 0, 0, 0, 1, 0xff, 0xff][..],
            &one,
            &one,
            &string("client-id"),
            &string(client_id),
            &one,
            &string(name),
            &value.to_be_bytes(),
            // Neither `remove` nor `validate_only`.
            &[0, 0],
        ]
        .concat();
        let broker = self.bootstrap().split(',').next().expect("a broker");
        let mut connection = TcpStream::connect(broker).expect("the broker accepts the connection");
        connection
            .set_read_timeout(Some(WAIT_TIMEOUT))
            .expect("a non-zero timeout");
        let framed = [&(request.len() as i32).to_be_bytes(), &request[..]].concat();
        connection.write_all(&framed).expect("the request is sent");
        // Size, correlation id, throttle time, entry count, and the entry's error code.
        let mut response = [0; 18];
        connection.read_exact(&mut response).expect("a response");
        assert_eq!(response[16..], [0, 0]);
    }
}
