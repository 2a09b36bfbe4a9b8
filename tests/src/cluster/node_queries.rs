//! Queries one chosen node. librdkafka chooses the node itself, so these requests are built by hand.
//!
//! The layouts are those of <https://kafka.apache.org/protocol>, in versions without the flexible encoding.

use std::io::Write as _;
use std::net::TcpStream;

use super::{Cluster, Committed, WAIT_TIMEOUT};
use crate::proxy::{FIND_COORDINATOR, METADATA, OFFSET_FETCH, read_frame};

const NO_ERROR: i16 = 0;

/// A null array.
const ALL_TOPICS: [u8; 4] = [0xff; 4];

/// A node's view of the cluster.
pub(super) struct View {
    /// The ids of the live brokers, sorted.
    pub(super) brokers: Vec<usize>,
    /// True if each partition has all replicas in sync, and the first one as its leader.
    pub(super) is_settled: bool,
}

impl Cluster {
    pub(super) fn view_of(&self, node: usize) -> View {
        let response = request(self.address(node), (METADATA, 1), &ALL_TOPICS);
        let mut fields = Fields(&response);
        let mut brokers = Vec::from_iter((0..fields.int32()).map(|_| {
            let (id, _host, _port, _rack) = (
                fields.int32(),
                fields.string(),
                fields.int32(),
                fields.string(),
            );
            id as usize
        }));
        brokers.sort_unstable();
        let (_controller, mut is_settled) = (fields.int32(), true);
        for _ in 0..fields.int32() {
            let (_error, _topic, [_is_internal]) = (fields.int16(), fields.string(), fields.take());
            for _ in 0..fields.int32() {
                let (_error, _partition, leader) = (fields.int16(), fields.int32(), fields.int32());
                let (replicas, in_sync) = (fields.int32_array(), fields.int32_array());
                is_settled &= replicas.first() == Some(&leader) && in_sync.len() == replicas.len();
            }
        }
        View {
            brokers,
            is_settled,
        }
    }

    /// Returns the group's coordinator according to this node. `None` if it responds with an error.
    pub(super) fn coordinator_named_by(&self, node: usize, group: &str) -> Option<usize> {
        let response = request(self.address(node), (FIND_COORDINATOR, 0), &string(group));
        let mut fields = Fields(&response);
        (fields.int16() == NO_ERROR).then(|| fields.int32() as usize)
    }

    /// Returns the group's commits on this node with their topics, sorted and without leader epochs. It does not wait for
    /// open transactions. `None` if the node responds with an error, as all but the coordinator do.
    pub fn commits_on(&self, node: usize, group: &str) -> Option<Vec<(String, Committed)>> {
        let body = [&string(group)[..], &ALL_TOPICS].concat();
        let response = request(self.address(node), (OFFSET_FETCH, 2), &body);
        let (mut fields, mut commits) = (Fields(&response), Vec::new());
        for _ in 0..fields.int32() {
            let topic = String::from_utf8_lossy(fields.string()).into_owned();
            for _ in 0..fields.int32() {
                let commit = Committed {
                    partition: fields.int32(),
                    offset: i64::from_be_bytes(fields.take()),
                    metadata: fields.string().to_vec(),
                    leader_epoch: None,
                };
                assert_eq!(fields.int16(), NO_ERROR, "{topic}: {commit:?}");
                commits.push((topic.clone(), commit));
            }
        }
        commits.sort_by_key(|(topic, commit)| (topic.clone(), commit.partition));
        (fields.int16() == NO_ERROR).then_some(commits)
    }
}

/// Sends DeleteRecords to a partition's leader, and returns the error code.
///
/// `rd_kafka_DeleteRecords` (2.16.0) can free memory twice if its client gets metadata meanwhile, and all tests share one client.
pub(super) fn delete_records(leader: &str, topic: &str, partition: i32, before: i64) -> i16 {
    const DELETE_RECORDS: i16 = 21;
    const ONE_ITEM: [u8; 4] = 1_i32.to_be_bytes();
    let timeout_millis = WAIT_TIMEOUT.as_millis() as i32;
    let body = [
        &ONE_ITEM[..],
        &string(topic),
        &ONE_ITEM,
        &partition.to_be_bytes(),
        &before.to_be_bytes(),
        &timeout_millis.to_be_bytes(),
    ];
    let response = request(leader, (DELETE_RECORDS, 1), &body.concat());
    // The code is the last field of the only partition.
    i16::from_be_bytes(*response.last_chunk().expect("a whole response"))
}

/// Sends a request on a new connection, and returns the body of its response.
fn request(address: &str, (api_key, version): (i16, i16), body: &[u8]) -> Vec<u8> {
    const CORRELATION_ID: [u8; 4] = [0; 4];
    let request = [
        &api_key.to_be_bytes()[..],
        &version.to_be_bytes(),
        &CORRELATION_ID,
        &string("keyway-tests"),
        body,
    ]
    .concat();
    let frame = [&(request.len() as u32).to_be_bytes()[..], &request].concat();
    let response = TcpStream::connect(address).and_then(|mut connection| {
        connection.set_read_timeout(Some(WAIT_TIMEOUT))?;
        connection.write_all(&frame)?;
        read_frame(&mut connection)
    });
    let mut response =
        response.unwrap_or_else(|error| panic!("no response from {address}: {error}"));
    response.split_off(CORRELATION_ID.len())
}

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as i16).to_be_bytes(), text.as_bytes()].concat()
}

/// The unread fields of a response.
struct Fields<'r>(&'r [u8]);

impl<'r> Fields<'r> {
    fn take<const N: usize>(&mut self) -> [u8; N] {
        let (field, rest) = self.0.split_first_chunk().expect("a whole response");
        self.0 = rest;
        *field
    }

    fn int16(&mut self) -> i16 {
        i16::from_be_bytes(self.take())
    }

    fn int32(&mut self) -> i32 {
        i32::from_be_bytes(self.take())
    }

    fn int32_array(&mut self) -> Vec<i32> {
        (0..self.int32()).map(|_| self.int32()).collect()
    }

    /// Reads a null string as an empty one.
    fn string(&mut self) -> &'r [u8] {
        let length = usize::try_from(self.int16()).unwrap_or(0);
        let (text, rest) = self.0.split_at(length);
        self.0 = rest;
        text
    }
}
