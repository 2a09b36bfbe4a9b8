//! Client quotas.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use super::{Cluster, WAIT_TIMEOUT};

impl Cluster {
    /// Sets a quota, such as `producer_byte_rate`, of one client id with a raw request, since librdkafka has no API for it.
    pub fn set_quota(&self, client_id: &str, name: &str, value: f64) {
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
        // Correlation id, throttle time, entry count, and the entry's error code.
        assert_eq!(self.raw_request(&request)[12..14], [0, 0]);
    }

    /// Logs in to the first node if the cluster requires that, sends a request and returns its response.
    pub(super) fn raw_request(&self, request: &[u8]) -> Vec<u8> {
        let broker = self.bootstrap().split(',').next().expect("a broker");
        let mut connection = TcpStream::connect(broker).expect("the broker accepts the connection");
        connection
            .set_read_timeout(Some(WAIT_TIMEOUT))
            .expect("a non-zero timeout");
        let client = self.client();
        if let Some((user, password)) = client.get("sasl.username").zip(client.get("sasl.password"))
        {
            // SaslHandshake, version 1, and SaslAuthenticate, version 0.
            exchange(
                &mut connection,
                &[&[0, 17, 0, 1, 0, 0, 0, 1, 0xff, 0xff][..], &string("PLAIN")].concat(),
            );
            let token = format!("\0{user}\0{password}");
            let length = (token.len() as i32).to_be_bytes();
            exchange(
                &mut connection,
                &[
                    &[0, 36, 0, 0, 0, 0, 0, 1, 0xff, 0xff][..],
                    &length,
                    token.as_bytes(),
                ]
                .concat(),
            );
        }
        exchange(&mut connection, request)
    }
}

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as i16).to_be_bytes(), text.as_bytes()].concat()
}

/// Sends a request and returns its response, both without their size.
fn exchange(connection: &mut TcpStream, request: &[u8]) -> Vec<u8> {
    let framed = [&(request.len() as i32).to_be_bytes(), request].concat();
    connection.write_all(&framed).expect("the request is sent");
    let mut size = [0; 4];
    connection.read_exact(&mut size).expect("a response");
    let mut response = vec![0; u32::from_be_bytes(size) as usize];
    connection
        .read_exact(&mut response)
        .expect("a whole response");
    response
}
