//! Causality tracking for programs that produce and consume without the engine.

use std::fmt;

use crate::CausesView;
use crate::causes::Causes;
use crate::channel::{Channel, Position};
use crate::error::CausesError;
use crate::header::{HEADER, ReservedHeader, check_names, find_causes};
use crate::lineage::{LINEAGE_HEADER, Lineage};

/// Tracks the records that a program has consumed, like a vector clock, for programs that use a Kafka client directly.
/// Pass the clock each record that you receive, and add its *stamp* (the causes header) to each record that you send.
/// Treat the stamp as opaque.
///
/// ```
/// # mod keyway { pub use keyway_causal as causality; }
/// use keyway::causality::{CausalClock, Channel, HEADER, Position, TopicId};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let mut clock = CausalClock::default();
///
/// // A record of partition 3 arrived at offset 41. The client knows the topic's id from the cluster's metadata.
/// let orders: TopicId = "5b6f1c1b0e0f4c6f9d8a7b6c5d4e3f2a".parse()?;
/// let channel = Channel::new(orders, 3).ok_or("no such partition")?;
/// let position = Position::new(41).ok_or("no such offset")?;
/// let received: [(&str, Option<&[u8]>); 1] = [("trace", Some(b"17"))];
/// clock.observe(channel, position, received)?;
///
/// // A consumer of this record first waits for the observed one, if it subscribes to that topic.
/// let mut headers: Vec<(String, Vec<u8>)> = vec![("trace".into(), b"18".to_vec())];
/// clock.stamp_onto(&mut headers)?;
/// assert_eq!(headers[1].0, HEADER);
/// assert_eq!(headers[1].1, clock.stamp());
/// # Ok(())
/// # }
/// ```
///
/// Observe a record when you receive it, before you send anything caused by it, and only with the offset at which you
/// received it. Consumers wait for each observed offset, and would wait forever for an offset that has no record, such
/// as the log end offset. To order your own sends, use [`record_sent`](Self::record_sent).
///
/// Two clocks in one program are independent: [`absorb`](Self::absorb) merges one into the other.
///
/// A clock lives only in memory. If you resume from committed offsets, store the last [`stamp`](Self::stamp) with the
/// offsets and pass it to [`resume`](Self::resume).
#[doc(alias = "vector clock")]
#[derive(Clone, Default)]
pub struct CausalClock {
    frontier: Causes,
    /// The records that sends descend from, if the clock writes lineages.
    lineage: Option<Lineage>,
}

impl CausalClock {
    /// Returns an empty clock.
    pub const fn new() -> Self {
        Self {
            frontier: Causes::new(),
            lineage: None,
        }
    }

    /// Makes the clock write a lineage ([`LINEAGE_HEADER`]) too, so that consumers wait only for the records that it
    /// observes or sends from now on, and for their ancestors. Use one such clock per request.
    ///
    /// This is a promise that your sends depend on nothing else. For what the clock knows already, or absorbs from a
    /// clock without a lineage, consumers wait as under the stamp. Beyond 64 records, consumers wait for the oldest ones' whole partitions up to them.
    ///
    /// ```
    /// # mod keyway { pub use keyway_causal as causality; }
    /// use keyway::causality::{CausalClock, Channel, HEADER, LINEAGE_HEADER, Position};
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let orders = Channel::from_kafka("5b6f1c1b0e0f4c6f9d8a7b6c5d4e3f2a".parse()?, 0).ok_or("no such partition")?;
    /// let mut clock = CausalClock::new().with_lineage();
    /// clock.record_sent(orders, Position::new(41).ok_or("no such offset")?);
    ///
    /// let mut headers: Vec<(&str, Vec<u8>)> = Vec::new();
    /// clock.stamp_onto(&mut headers)?;
    /// assert_eq!([headers[0].0, headers[1].0], [HEADER, LINEAGE_HEADER]);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn with_lineage(mut self) -> Self {
        if self.lineage.is_none() {
            let lineage = self.lineage.insert(Lineage::default());
            lineage.add_prefixes(&self.frontier);
        }
        self
    }

    /// Restores a clock from a causes header that [`stamp`](Self::stamp) returned.
    ///
    /// # Errors
    /// If the bytes are not a valid causes header.
    #[doc(alias = "restore")]
    pub fn resume(stamp: &[u8]) -> Result<Self, CausesError> {
        let frontier = Causes::decode(stamp)?;
        Ok(Self {
            frontier,
            lineage: None,
        })
    }

    /// Like [`Self::resume`], with the lineage header that was written beside the stamp, if it is usable.
    #[doc(hidden)]
    pub fn resume_with_lineage(stamp: &[u8], lineage: Option<&[u8]>) -> Result<Self, CausesError> {
        let view = CausesView::parse(stamp)?;
        Ok(Self {
            lineage: lineage.and_then(|value| Lineage::decode(value, &view).ok()),
            ..Self::resume(stamp)?
        })
    }

    /// Advances the clock with a received record, given its partition, offset and headers.
    ///
    /// # Errors
    /// If the record's causes header can't be decoded. The clock is unchanged. Stop sending in that case: later records
    /// would be missing some of their causes.
    pub fn observe<'a, I, N>(
        &mut self,
        channel: Channel,
        position: Position,
        headers: I,
    ) -> Result<(), CausesError>
    where
        I: IntoIterator<Item = (N, Option<&'a [u8]>)>,
        N: AsRef<[u8]>,
    {
        // One pass over the headers finds both. A repeated lineage is ignored.
        let (mut value, mut count) = (None, 0);
        let causes = find_causes(headers.into_iter().inspect(|(name, found)| {
            if name.as_ref() == LINEAGE_HEADER.as_bytes() {
                (value, count) = (*found, count + 1);
            }
        }))?;
        if let Some(lineage) = &mut self.lineage {
            lineage.add_parsed_input((channel, position), causes, value.filter(|_| count == 1));
        }
        if let Some(causes) = causes {
            causes.merge_into(&mut self.frontier);
        }
        self.frontier.merge(channel, position);
        Ok(())
    }

    /// Makes a record that this program has sent a cause of its later sends, given the partition and offset from the
    /// broker's acknowledgement.
    ///
    /// For a record of a transaction, call this only once the transaction has committed. So records of one transaction
    /// can't be causes of each other.
    pub fn record_sent(&mut self, channel: Channel, position: Position) {
        self.frontier.merge(channel, position);
        if let Some(lineage) = &mut self.lineage {
            lineage.add_record(channel, position);
        }
    }

    /// Returns true if this clock has observed everything that `token` has. For read-your-writes, a writer hands out its
    /// clock as a token, and a view answers once its own clock covers that.
    ///
    /// A clock keeps the highest offset per partition. So the view must observe a record only once it has applied that
    /// record, all earlier ones of the partition, and their causes.
    ///
    /// ```
    /// # mod keyway { pub use keyway_causal as causality; }
    /// use keyway::causality::{CausalClock, Channel, Position};
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let orders = Channel::new("5b6f1c1b0e0f4c6f9d8a7b6c5d4e3f2a".parse()?, 0).ok_or("no such partition")?;
    /// let acknowledged = Position::new(41).ok_or("no such offset")?;
    /// let (mut writer, mut view) = (CausalClock::new(), CausalClock::new());
    /// writer.record_sent(orders, acknowledged);
    /// let token = CausalClock::resume(&writer.stamp())?;
    ///
    /// assert!(!view.covers(&token));
    /// view.observe(orders, acknowledged, [("trace", None)])?;
    /// assert!(view.covers(&token));
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias = "dominates")]
    pub fn covers(&self, token: &Self) -> bool {
        token
            .frontier
            .iter()
            .all(|(channel, position)| self.frontier.covers(channel, position))
    }

    /// Merges everything that another clock has observed into this one.
    #[doc(alias = "merge")]
    pub fn absorb(&mut self, other: &Self) {
        self.frontier.merge_all(&other.frontier);
        match (&mut self.lineage, &other.lineage) {
            (Some(lineage), Some(other)) => lineage.merge(other),
            (Some(lineage), None) => lineage.add_prefixes(&other.frontier),
            (None, _) => {}
        }
    }

    /// Returns the value of the header [`HEADER`] for a record that is sent now. It is never empty: a clock that has
    /// observed nothing encodes an empty set of causes.
    #[doc(alias = "causes header")]
    pub fn stamp(&self) -> Vec<u8> {
        self.frontier.encode()
    }

    /// Appends the causes header to the headers of an outgoing record and, [`with_lineage`](Self::with_lineage), the
    /// lineage header. A lineage that was copied from another record is removed.
    ///
    /// # Errors
    /// If a header has a reserved name, for example an earlier causes header. Nothing is added or replaced in that
    /// case: two causes headers would make the record undecodable, and the existing header is either outdated or from
    /// another producer.
    pub fn stamp_onto<N, V>(&self, headers: &mut Vec<(N, V)>) -> Result<(), ReservedHeader>
    where
        N: AsRef<[u8]> + From<&'static str>,
        V: From<Vec<u8>>,
    {
        check_names(headers.iter().map(|(name, _)| name))?;
        headers.retain(|(name, _)| name.as_ref() != LINEAGE_HEADER.as_bytes());
        let stamp = self.stamp();
        let lineage = self
            .lineage
            .as_ref()
            .and_then(|lineage| lineage.encode(&stamp));
        headers.push((N::from(HEADER), V::from(stamp)));
        headers.extend(lineage.map(|value| (N::from(LINEAGE_HEADER), V::from(value))));
        Ok(())
    }
}

impl fmt::Debug for CausalClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CausalClock({} channels)", self.frontier.len())
    }
}
