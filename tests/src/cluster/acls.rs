//! Grants and revokes ACLs, in a cluster that requires authentication.
#![allow(
    unsafe_code,
    reason = "rdkafka's admin client has no call for access control lists"
)]

use std::ffi::{CStr, CString, c_char};
use std::ptr;

use rdkafka::producer::Producer as _;
use rdkafka_sys as sys;

use super::{Cluster, Config, WAIT_TIMEOUT};

/// A cluster that requires authentication. [`ADMIN`] is a superuser; other users have only the ACLs that were
/// [granted](Cluster::grant). Brokers are anonymous among themselves, and superusers too.
pub const PROTECTED: Config<'static> = Config {
    nodes: 1,
    properties: &[
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        ),
        ("super.users", "User:admin;User:ANONYMOUS"),
        (
            "listener.security.protocol.map",
            "PLAINTEXT:SASL_PLAINTEXT,BROKER:PLAINTEXT,CONTROLLER:PLAINTEXT",
        ),
        ("sasl.enabled.mechanisms", "PLAIN"),
        (
            "listener.name.plaintext.plain.sasl.jaas.config",
            "org.apache.kafka.common.security.plain.PlainLoginModule required \
             user_admin=\"secret\" user_reader=\"secret\";",
        ),
    ],
    client: &ADMIN,
};

/// Client properties of the superuser.
pub const ADMIN: [(&str, &str); 4] = as_user("admin");

/// Client properties of the user that has only the granted ACLs.
pub const READER: [(&str, &str); 4] = as_user("reader");

const fn as_user(name: &str) -> [(&str, &str); 4] {
    [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.username", name),
        ("sasl.password", "secret"),
    ]
}

/// The resource of an ACL.
#[derive(Clone, Copy, Debug)]
pub enum Resource<'a> {
    /// A topic.
    Topic(&'a str),
    /// A consumer group.
    Group(&'a str),
    /// The transactional ids with this prefix. Their ACL is WRITE.
    TransactionalIds(&'a str),
    /// Exactly this transactional id. Its ACL is WRITE.
    TransactionalId(&'a str),
    /// A topic for outputs. Its ACL is WRITE.
    OutputTopic(&'a str),
}

impl Cluster {
    /// Grants [`READER`] the ACL that a member needs: READ on a topic or a group.
    ///
    /// # Panics
    /// If the cluster rejects the request.
    pub fn grant(&self, resource: Resource<'_>) {
        self.change_acl(resource, |client, acls, queue| {
            // SAFETY: the client and the queue are alive, and `acls` points to one binding, which the call copies.
            unsafe { sys::rd_kafka_CreateAcls(client, acls, 1, ptr::null(), queue) };
        });
    }

    /// Revokes that ACL.
    ///
    /// # Panics
    /// If the cluster rejects the request.
    pub fn revoke(&self, resource: Resource<'_>) {
        self.change_acl(resource, |client, acls, queue| {
            // SAFETY: the same as in `grant`. librdkafka's ACL filter has the same type as an ACL binding.
            unsafe { sys::rd_kafka_DeleteAcls(client, acls, 1, ptr::null(), queue) };
        });
    }

    fn change_acl(
        &self,
        resource: Resource<'_>,
        send: impl FnOnce(
            *mut sys::rd_kafka_t,
            *mut *mut sys::rd_kafka_AclBinding_t,
            *mut sys::rd_kafka_queue_t,
        ),
    ) {
        use sys::{
            rd_kafka_AclOperation_t as Operation, rd_kafka_ResourcePatternType_t as Pattern,
            rd_kafka_ResourceType_t as Type,
        };
        let (kind, name) = match resource {
            Resource::Topic(name) | Resource::OutputTopic(name) => {
                (Type::RD_KAFKA_RESOURCE_TOPIC, name)
            }
            Resource::Group(name) => (Type::RD_KAFKA_RESOURCE_GROUP, name),
            Resource::TransactionalIds(name) | Resource::TransactionalId(name) => {
                (Type::RD_KAFKA_RESOURCE_TRANSACTIONAL_ID, name)
            }
        };
        let (pattern, operation) = match resource {
            Resource::Topic(_) | Resource::Group(_) => (
                Pattern::RD_KAFKA_RESOURCE_PATTERN_LITERAL,
                Operation::RD_KAFKA_ACL_OPERATION_READ,
            ),
            Resource::TransactionalId(_) | Resource::OutputTopic(_) => (
                Pattern::RD_KAFKA_RESOURCE_PATTERN_LITERAL,
                Operation::RD_KAFKA_ACL_OPERATION_WRITE,
            ),
            Resource::TransactionalIds(_) => (
                Pattern::RD_KAFKA_RESOURCE_PATTERN_PREFIXED,
                Operation::RD_KAFKA_ACL_OPERATION_WRITE,
            ),
        };
        let text = |text: &str| CString::new(text).expect("no zero byte in a name");
        let [name, principal, host] = [name, "User:reader", "*"].map(text);
        let mut why: [c_char; 256] = [0; 256];
        // SAFETY: live strings, and a buffer of the size that is given. The binding is destroyed below, once.
        let acl = unsafe {
            sys::rd_kafka_AclBinding_new(
                kind,
                name.as_ptr(),
                pattern,
                principal.as_ptr(),
                host.as_ptr(),
                operation,
                sys::rd_kafka_AclPermissionType_t::RD_KAFKA_ACL_PERMISSION_TYPE_ALLOW,
                why.as_mut_ptr(),
                why.len(),
            )
        };
        // SAFETY: `why` was written by the call above, and is zero-terminated.
        assert!(!acl.is_null(), "{:?}", unsafe {
            CStr::from_ptr(why.as_ptr())
        });
        let mut acls = [acl];
        self.admin_request(
            &format!("{resource:?}"),
            |client, queue| send(client, acls.as_mut_ptr(), queue),
            |_| None,
        );
        // SAFETY: the binding was created above, and the request uses its own copy.
        unsafe { sys::rd_kafka_AclBinding_destroy(acl) };
    }

    /// Sends a request that rdkafka's admin client doesn't support, and waits for the response. `item_error` extracts
    /// per-item errors from it. The pointers passed to both closures are valid only during the call.
    pub(super) fn admin_request(
        &self,
        what: &str,
        send: impl FnOnce(*mut sys::rd_kafka_t, *mut sys::rd_kafka_queue_t),
        item_error: impl FnOnce(*mut sys::rd_kafka_event_t) -> Option<String>,
    ) {
        let client = self.producer().client().native_ptr();
        // SAFETY: the client is alive. The queue and the event are destroyed here, once, after the event's strings were
        // read.
        unsafe {
            let queue = sys::rd_kafka_queue_new(client);
            send(client, queue);
            let event = sys::rd_kafka_queue_poll(queue, WAIT_TIMEOUT.as_millis() as i32);
            assert!(!event.is_null(), "no response to {what}");
            let error = sys::rd_kafka_event_error_string(event);
            let ok = sys::rd_kafka_event_error(event) as i32 == 0;
            assert!(ok, "{what}: {:?}", CStr::from_ptr(error));
            let item_error = item_error(event);
            assert_eq!(item_error, None, "{what}");
            sys::rd_kafka_event_destroy(event);
            sys::rd_kafka_queue_destroy(queue);
        }
    }
}
