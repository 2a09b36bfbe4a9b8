//! The state descriptor: a rider section that says which state belongs to its commit. The crate's README has the layout.
//! Not under semver.

use std::collections::BTreeSet;

use keyway_offsets::{HoleMap, Limits, Offset};

use crate::{CommitMap, MapFormat, Offer, Rider, RiderBytes, Sections, varint};

const HAS_TOPICS: u8 = 0x01;
const HAS_FOLD: u8 = 0x02;
const HAS_CHANGELOG_ID: u8 = 0x04;
const IS_RESET: u8 = 0x08;
const IS_REMOVED: u8 = 0x10;

/// Excludes `HAS_TOPICS`. Its fields follow the fold.
const HAS_DIGEST: u8 = 0x20;

/// Only with `IS_RESET`.
const HAS_LOST_MAP: u8 = 0x40;

/// The flag of later releases, whose fields follow ours.
const RESERVED: u8 = 0x80;

/// What the writer of a commit kept beside it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateDescriptor {
    /// Set with causal delivery.
    pub gated: Option<GatedTopics>,
    /// Set for the source of a fold.
    pub fold: Option<FoldState>,
}

/// The topics in which a causal member waits for causes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GatedTopics {
    /// Grows by one with each change of the group's topics.
    pub epoch: u32,
    /// The [`fingerprint`] of the writer's member id.
    pub writer: u32,
    /// Which topics those are.
    pub topics: TopicList,
}

/// The [`fingerprint`]s of a group's topic ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopicList {
    /// All of them.
    Full(BTreeSet<u32>),
    /// The short form: only the fingerprint of that list, which tells whether two members have the same topics.
    Digest(u32),
}

impl Default for TopicList {
    fn default() -> Self {
        Self::Full(BTreeSet::new())
    }
}

impl TopicList {
    /// Returns the list, unless this is its short form.
    pub fn full(&self) -> Option<&BTreeSet<u32>> {
        match self {
            Self::Full(topics) => Some(topics),
            Self::Digest(_) => None,
        }
    }

    /// Returns the same number for both forms of a list.
    pub fn digest(&self) -> u32 {
        match self {
            Self::Full(topics) => fingerprint(&Vec::from_iter(list_bytes(topics))),
            Self::Digest(digest) => *digest,
        }
    }
}

fn list_bytes(topics: &BTreeSet<u32>) -> impl Iterator<Item = u8> {
    topics.iter().flat_map(|topic| topic.to_be_bytes())
}

impl GatedTopics {
    /// Returns the short form, whose size does not depend on the number of topics.
    #[must_use]
    pub fn to_short(&self) -> Self {
        Self {
            topics: TopicList::Digest(self.topics.digest()),
            ..*self
        }
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        varint::write(self.epoch.into(), bytes);
        bytes.extend(self.writer.to_be_bytes());
        match &self.topics {
            TopicList::Full(topics) => {
                bytes[0] |= HAS_TOPICS;
                varint::write(topics.len() as u64, bytes);
                bytes.extend(list_bytes(topics));
            }
            TopicList::Digest(digest) => {
                bytes[0] |= HAS_DIGEST;
                bytes.extend(digest.to_be_bytes());
            }
        }
    }
}

/// Where a fold keeps the state of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoldState {
    /// The [`fingerprint`] of the changelog's name.
    pub name: u32,
    /// The changelog's topic id, if the brokers have one.
    pub id: Option<[u8; 16]>,
    /// The changelog's end offset after the previous transaction.
    pub end: Offset,
    /// How many losses were accepted, so that the next one has another name.
    pub losses: u32,
    /// Set if the offset has moved without the state.
    pub mark: Option<FoldMark>,
}

/// Why an offset has moved without its fold's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FoldMark {
    /// `keyway group reset` has moved it.
    Reset {
        /// The offset that belongs to the state.
        from: Offset,
        /// Tells this reset from others, and is the same in all its partitions.
        nonce: u32,
        /// True if it has erased a hole map, so that no offset alone belongs to the state.
        has_lost_map: bool,
    },
    /// The fold was removed, and that loss was accepted.
    Removed,
}

/// Returns the four bytes that stand for a name or an id.
pub fn fingerprint(bytes: &[u8]) -> u32 {
    crc32c::crc32c(bytes)
}

impl StateDescriptor {
    /// Returns the descriptor in a commit's rider. It is empty if there is none, or if it is damaged.
    pub fn of(rider: &Rider) -> Self {
        let sections = rider.bytes().and_then(Sections::decode);
        sections
            .and_then(|it| Self::decode(&it.descriptor?))
            .unwrap_or_default()
    }

    /// Returns true if the descriptor lists its writer's topics in full.
    pub fn has_topic_list(&self) -> bool {
        self.gated
            .as_ref()
            .is_some_and(|it| it.topics.full().is_some())
    }

    /// Returns the same descriptor with the short form of its topics.
    #[must_use]
    pub fn to_short(&self) -> Self {
        Self {
            gated: self.gated.as_ref().map(GatedTopics::to_short),
            fold: self.fold,
        }
    }

    /// Decodes the section. Returns `None` if it is damaged.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader(bytes);
        let [flags] = reader.array()?;
        let mut descriptor = Self::default();
        if flags & HAS_TOPICS != 0 {
            descriptor.gated = Some(reader.gated(Reader::full_list)?);
        }
        if flags & HAS_FOLD != 0 {
            descriptor.fold = Some(reader.fold(flags)?);
        }
        if flags & (HAS_DIGEST | HAS_TOPICS) == HAS_DIGEST {
            descriptor.gated = Some(reader.gated(|it| it.u32().map(TopicList::Digest))?);
        }
        (reader.0.is_empty() || flags & RESERVED != 0).then_some(descriptor)
    }

    /// Encodes the section. Returns `None` if there is nothing to describe.
    pub fn encode(&self) -> Option<Vec<u8>> {
        let mut bytes = vec![0];
        let has_list = self.has_topic_list();
        if let (Some(gated), true) = (&self.gated, has_list) {
            gated.write(&mut bytes);
        }
        if let Some(fold) = &self.fold {
            bytes[0] |= HAS_FOLD;
            bytes.extend(fold.name.to_be_bytes());
            varint::write(fold.end.get().unsigned_abs(), &mut bytes);
            varint::write(fold.losses.into(), &mut bytes);
            if let Some(id) = fold.id {
                bytes[0] |= HAS_CHANGELOG_ID;
                bytes.extend(id);
            }
            match fold.mark {
                None => {}
                Some(FoldMark::Removed) => bytes[0] |= IS_REMOVED,
                Some(FoldMark::Reset {
                    from,
                    nonce,
                    has_lost_map,
                }) => {
                    bytes[0] |= IS_RESET | if has_lost_map { HAS_LOST_MAP } else { 0 };
                    varint::write(from.get().unsigned_abs(), &mut bytes);
                    bytes.extend(nonce.to_be_bytes());
                }
            }
        }
        if let (Some(gated), false) = (&self.gated, has_list) {
            gated.write(&mut bytes);
        }
        (bytes[0] != 0).then_some(bytes)
    }
}

/// Returns the offset metadata that a reset leaves in place of a commit with this offset and rider. Only a fold has any.
pub fn metadata_after_reset(
    committed: Offset,
    rider: &Rider,
    has_map: bool,
    nonce: u32,
) -> Option<String> {
    let mut fold = StateDescriptor::of(rider).fold?;
    fold.mark = Some(match fold.mark {
        None => FoldMark::Reset {
            from: committed,
            nonce,
            has_lost_map: has_map,
        },
        Some(FoldMark::Reset {
            from, has_lost_map, ..
        }) => FoldMark::Reset {
            from,
            nonce,
            has_lost_map,
        },
        Some(FoldMark::Removed) => FoldMark::Removed,
    });
    let sections = Sections {
        descriptor: StateDescriptor {
            gated: None,
            fold: Some(fold),
        }
        .encode(),
        ..Sections::default()
    };
    let no_map = CommitMap::in_format(
        MapFormat::Java,
        &HoleMap::caught_up(committed),
        &Limits::default(),
    );
    Some(
        no_map
            .with(&Offer::Rider(RiderBytes::new(sections.encode()).ok()?))
            .text,
    )
}

pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl Reader<'_> {
    fn gated(&mut self, topics: fn(&mut Self) -> Option<TopicList>) -> Option<GatedTopics> {
        Some(GatedTopics {
            epoch: self.varint()?,
            writer: self.u32()?,
            topics: topics(self)?,
        })
    }

    fn full_list(&mut self) -> Option<TopicList> {
        let count: u32 = self.varint()?;
        let topics = (0..count).map(|_| self.u32()).collect::<Option<_>>()?;
        Some(TopicList::Full(topics))
    }

    fn fold(&mut self, flags: u8) -> Option<FoldState> {
        Some(FoldState {
            name: self.u32()?,
            end: Offset::new(self.varint()?)?,
            losses: self.varint()?,
            id: match flags & HAS_CHANGELOG_ID {
                0 => None,
                _ => Some(self.array()?),
            },
            mark: match flags & (IS_RESET | IS_REMOVED) {
                0 => None,
                IS_RESET => Some(FoldMark::Reset {
                    from: Offset::new(self.varint()?)?,
                    nonce: self.u32()?,
                    has_lost_map: flags & HAS_LOST_MAP != 0,
                }),
                IS_REMOVED => Some(FoldMark::Removed),
                _ => return None,
            },
        })
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (bytes, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*bytes)
    }

    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    pub(crate) fn varint<T: TryFrom<u64>>(&mut self) -> Option<T> {
        let (number, rest) = varint::read::<63>(self.0).ok()?;
        self.0 = rest;
        number.try_into().ok()
    }
}
