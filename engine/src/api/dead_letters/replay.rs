//! Replays records from a dead-letter topic, with a replay count and optionally their origin.
//!
//! The count is stored in one of the record's own headers, so it survives in both formats if the record is
//! dead-lettered again. A replay can therefore recognise a record that fails every time.

use super::read::DeadLetter;
use super::write::header_names::REPLAYS;
use crate::api::context::RecordId;
use crate::api::origin::{ORIGIN_HEADER, REPLAY_HEADER, RecordOrigin, Replay};
use crate::api::output::Output;

impl DeadLetter<'_> {
    /// Returns how many times the record was replayed before: the number in its header `keyway.dlq.replays`, or 0 without one.
    pub fn replays(&self) -> u32 {
        let text = self
            .header(REPLAYS)
            .and_then(|value| std::str::from_utf8(value).ok());
        match text.map(str::parse) {
            Some(Ok(replays)) => replays,
            // Another program has changed the header. There was at least one replay.
            Some(Err(_)) => 1,
            None => 0,
        }
    }

    /// Returns the same as [`DeadLetter::output`], and adds 1 to the number in the header `keyway.dlq.replays`.
    /// The header `keyway.replay` names the group that gave the record up, so that other groups' receipts skip it.
    ///
    /// Retention goes by the record's timestamp. Give a record that is nearly as old as that a new one with [`Output::timestamp`].
    pub fn replay(&self) -> Output {
        let mut output = self.with_replay_count(DeadLetter::output);
        if let Some(mark) = self.replay_mark() {
            output.add_replay_header(REPLAY_HEADER, mark.encode(&self.story.topic));
        }
        output
    }

    /// Returns the same as [`DeadLetter::output_to`], and adds 1 to the number in the header `keyway.dlq.replays`.
    /// It has no `keyway.replay`, since the readers of another topic have not seen the record.
    pub fn replay_to(&self, topic: &str) -> Output {
        self.with_replay_count(|dead| dead.output_to(topic))
    }

    /// Makes a replay keep the record's [origin](crate::Record::origin), as in `dead.keep_identity().replay()`. Once a
    /// record has kept it, it does so in all later replays.
    ///
    /// Use it if a failed attempt may have taken effect, as after a timeout, and the service deduplicates. Don't use it if
    /// the service remembers rejections by their idempotency key: it would reject the record again.
    #[must_use]
    pub fn keep_identity(self) -> Self {
        Self {
            keeps_identity: true,
            ..self
        }
    }

    /// Returns the origin for a replay to store. The record's own header counts only if it did where the record failed.
    pub(super) fn kept_origin(&self) -> Option<RecordOrigin> {
        let earlier = self
            .header(ORIGIN_HEADER)
            .and_then(|value| RecordOrigin::decode(value, &self.story.topic));
        earlier.or_else(|| self.keeps_identity.then(|| self.position()))
    }

    fn replay_mark(&self) -> Option<Replay> {
        let earlier = self
            .header(REPLAY_HEADER)
            .and_then(|value| Replay::decode(value, &self.story.topic));
        let mut replay = match earlier {
            // A group that gives up another's replay has seen the original too. Receipts recognize further copies by `first`.
            Some(earlier) if earlier.first.topic_id.is_some() => earlier,
            _ => Replay {
                group: self.story.group.clone()?,
                first: self.position(),
                had_outputs: false,
            },
        };
        replay.had_outputs |=
            self.story.had_outputs && self.story.group.as_ref() == Some(&replay.group);
        Some(replay)
    }

    fn header(&self, name: &str) -> Option<&[u8]> {
        self.headers
            .iter()
            .rfind(|header| header.name() == Some(name))?
            .value()
    }

    /// Returns where the record failed.
    fn position(&self) -> RecordOrigin {
        let story = &self.story;
        RecordOrigin {
            id: RecordId {
                topic: story.topic.clone(),
                partition: story.partition,
                offset: story.offset,
            },
            topic_id: story.topic_id,
        }
    }

    fn with_replay_count(&self, output: impl FnOnce(&Self) -> Output) -> Output {
        let replays = self.replays().saturating_add(1);
        let mut dead = self.clone();
        let is_count = |name: &[u8]| name == REPLAYS.as_bytes();
        dead.headers.retain(|header| !is_count(header.name_bytes()));
        output(&dead).header(REPLAYS, replays.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::dead_letters::{DeadLetterFormat, Origin, OutgoingDeadLetter};
    use crate::api::record::Record;
    use crate::kafka::{NativeRecord, RawHeader, RecordParts};

    fn record(headers: &[RawHeader<'_>], value: Option<&[u8]>) -> Record {
        let mut parts = RecordParts::new("t", 3, 42);
        parts.value = value.map(<[u8]>::to_vec);
        let headers = headers.iter();
        parts.headers = headers
            .map(|(name, value)| (name.to_vec(), value.map(<[u8]>::to_vec)))
            .collect();
        Record::standalone(NativeRecord::synthetic(parts).into())
    }

    /// Returns the dead letter of a record with these headers.
    fn dead_letter_with(headers: &[RawHeader<'_>], form: DeadLetterFormat) -> Record {
        let failed = record(headers, Some(b"v"));
        let origin = Origin {
            group: "g".into(),
            member: None,
            is_other_cluster: false,
        };
        let letter = OutgoingDeadLetter::of(&failed, form, &origin, 1_700_000_000_000);
        let headers = letter.headers(None, None);
        let message = letter.outgoing("t.dead", &headers);
        record(&headers, message.value)
    }

    #[test]
    fn replay_adds_its_count_and_group() {
        for form in [DeadLetterFormat::Headers, DeadLetterFormat::Envelope] {
            let own: [RawHeader<'_>; 2] = [(b"a", Some(b"1")), (b"a", None)];
            let mut headers = own.to_vec();
            for (replays, next_count) in (0..).zip(["1", "2", "3"]) {
                let letter = dead_letter_with(&headers, form);
                let dead = DeadLetter::open(&letter).expect("a dead letter");
                assert_eq!(dead.replays(), replays);
                headers = own.to_vec();
                headers.push((b"keyway.dlq.replays", Some(next_count.as_bytes())));
                assert_eq!(dead.replay_to("u").raw_headers(), headers);
                headers.push((b"keyway.replay", Some(b"to=t;from=t/3/42;group=g")));
                assert_eq!(dead.replay().raw_headers(), headers);
            }
        }
    }

    #[test]
    fn first_mark_stays_in_its_topic() {
        let first = "to=t;from=t/1/7;topic_id=5b6f1c1b0e0f4c6f9d8a7b6c5d4e3f2a;group=a;topic_id=b";
        for (earlier, expected) in [
            (first, first),
            ("to=t;from=t/1/7;group=a", "to=t;from=t/3/42;group=g"),
            ("to=u;from=u/1/7;group=a", "to=t;from=t/3/42;group=g"),
        ] {
            let headers = [(REPLAY_HEADER.as_bytes(), Some(earlier.as_bytes()))];
            let letter = dead_letter_with(&headers, DeadLetterFormat::Envelope);
            let replay = DeadLetter::open(&letter).expect("a dead letter").replay();
            assert_eq!(
                replay.raw_headers()[1..],
                [(headers[0].0, Some(expected.as_bytes()))]
            );
            let copy = Output::copy_of(&record(&headers, None), "t").expect("readable");
            assert!(copy.raw_headers().is_empty());
        }
    }

    const FIRST_ORIGIN: RawHeader<'static> = (b"keyway.origin", Some(b"to=t;from=first/1/7"));

    fn origins(output: &Output) -> Vec<&str> {
        let headers = output.raw_headers().into_iter();
        headers
            .filter(|(name, _)| *name == FIRST_ORIGIN.0)
            .filter_map(|(_, value)| std::str::from_utf8(value?).ok())
            .collect()
    }

    #[test]
    fn replays_keep_the_first_origin() {
        for form in [DeadLetterFormat::Headers, DeadLetterFormat::Envelope] {
            let letter = dead_letter_with(&[FIRST_ORIGIN], form);
            let dead = DeadLetter::open(&letter).expect("a dead letter");
            for dead in [dead.clone(), dead.keep_identity()] {
                assert_eq!(origins(&dead.replay()), ["to=t;from=first/1/7"]);
                assert_eq!(origins(&dead.replay_to("u")), ["to=u;from=first/1/7"]);
            }
        }
    }

    #[test]
    fn origin_of_another_topic_never_counts() {
        let copied: [RawHeader<'_>; 1] = [(FIRST_ORIGIN.0, Some(b"to=u;from=first/1/7"))];
        assert_eq!(record(&copied, None).origin().id.to_string(), "t/3/42");
        let letter = dead_letter_with(&copied, DeadLetterFormat::Headers);
        let dead = DeadLetter::open(&letter).expect("a dead letter");
        assert!(origins(&dead.replay_to("u")).is_empty());
        assert_eq!(
            origins(&dead.keep_identity().replay_to("u")),
            ["to=u;from=t/3/42"]
        );
    }

    #[test]
    fn copies_drop_the_origin() {
        let replayed = record(&[FIRST_ORIGIN], None);
        assert_eq!(replayed.origin().id.to_string(), "first/1/7");
        assert_eq!(replayed.id().to_string(), "t/3/42");
        for copy in [
            Output::copy_of(&replayed, "t").expect("readable"),
            Output::to("t").headers([FIRST_ORIGIN]),
        ] {
            assert!(copy.raw_headers().is_empty());
        }
    }

    #[test]
    fn copied_envelope_still_opens() {
        let letter = dead_letter_with(&[FIRST_ORIGIN], DeadLetterFormat::Envelope);
        let copy = Output::copy_of(&letter, "archive").expect("readable");
        let copy = record(&copy.raw_headers(), letter.value());
        let dead = DeadLetter::open(&copy).expect("a dead letter");
        assert_eq!(origins(&dead.replay()), ["to=t;from=first/1/7"]);
    }

    #[test]
    fn invalid_replay_count_reads_as_one() {
        let headers: [RawHeader<'_>; 1] = [(b"keyway.dlq.replays", Some(b"many"))];
        let letter = dead_letter_with(&headers, DeadLetterFormat::Headers);
        assert_eq!(DeadLetter::open(&letter).map(|dead| dead.replays()), Ok(1));
    }
}
