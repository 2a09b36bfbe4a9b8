//! A producer's cache of topic handles. For a message without a handle, librdkafka searches its topics under a write lock.

use std::ffi::CStr;
use std::ptr::{self, NonNull};

use foldhash::HashMap;
use rdkafka_sys::{self as sys, rd_kafka_t, rd_kafka_topic_conf_t, rd_kafka_topic_t};

use super::raw::{self, Failure};

/// The max number of cached topics. librdkafka refreshes the metadata of each, even after its deletion.
const MAX_TOPICS: usize = 256;

/// A reference to a topic. It stays valid if the topic is recreated.
struct Handle(NonNull<rd_kafka_topic_t>);

impl Handle {
    /// # Safety
    /// `client` outlives the handle. `config` is null, or owned and passed on.
    unsafe fn new(
        client: *mut rd_kafka_t,
        name: &CStr,
        config: *mut rd_kafka_topic_conf_t,
    ) -> Result<Self, Failure> {
        // SAFETY: as the caller guarantees. The name is copied, and the configuration is taken even by a call that fails.
        let topic = NonNull::new(unsafe { sys::rd_kafka_topic_new(client, name.as_ptr(), config) });
        topic
            .map(Self)
            .ok_or_else(|| Failure::invalid("librdkafka rejects the topic's name"))
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        // SAFETY: owned, and destroyed once, before its client.
        unsafe { sys::rd_kafka_topic_destroy(self.0.as_ptr()) };
    }
}

#[derive(Default)]
pub(super) struct TopicHandles {
    cached: HashMap<Box<str>, Handle>,
    /// librdkafka keeps a topic's own configuration only while it has a reference.
    configured: Vec<Handle>,
}

impl TopicHandles {
    /// Returns the topic's handle, which is valid until the next call on the cache.
    ///
    /// # Safety
    /// `client` is the same in each call, and outlives the cache.
    #[inline]
    pub(super) unsafe fn get(
        &mut self,
        client: *mut rd_kafka_t,
        name: &str,
    ) -> Result<*mut rd_kafka_topic_t, Failure> {
        if let Some(handle) = self.cached.get(name) {
            return Ok(handle.0.as_ptr());
        }
        if self.cached.len() >= MAX_TOPICS {
            self.clear();
        }
        // SAFETY: as the caller guarantees.
        let handle = unsafe { Handle::new(client, &raw::c_string(name)?, ptr::null_mut()) }?;
        Ok(self.cached.entry(name.into()).or_insert(handle).0.as_ptr())
    }

    /// Gives an unused topic a configuration of its own.
    ///
    /// # Safety
    /// As for [`Self::get`]. `config` is owned, and passed on.
    pub(super) unsafe fn configure(
        &mut self,
        client: *mut rd_kafka_t,
        name: &CStr,
        config: *mut rd_kafka_topic_conf_t,
    ) -> Result<(), Failure> {
        // SAFETY: as the caller guarantees.
        self.configured
            .push(unsafe { Handle::new(client, name, config) }?);
        Ok(())
    }

    /// Call this after a failure: while a topic has a handle, librdkafka remembers that it was missing or denied.
    pub(super) fn clear(&mut self) {
        self.cached.clear();
    }
}
