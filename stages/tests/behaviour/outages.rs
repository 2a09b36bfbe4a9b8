//! A codec whose service is down, such as a schema registry.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use keyway_stages::{Decode, Encode, Reason, Stage, State, Step, Topic, Utf8};

use super::words::{
    SECOND, STAGE, STATE, TEXTS, WORDS, Word, WordsHarness, application_of, dead_letter_after,
};

#[derive(Clone, Default)]
struct Remote(Arc<AtomicBool>);

impl Remote {
    fn check(&self) -> Result<(), Reason> {
        if self.0.load(Relaxed) {
            Err(Reason::unavailable("down"))
        } else {
            Ok(())
        }
    }
}

impl Decode for Remote {
    type Output = String;

    fn decode(&self, bytes: &[u8]) -> Result<String, Reason> {
        self.check().and_then(|()| Utf8.decode(bytes))
    }
}

impl Encode for Remote {
    type Input = String;

    fn encode(&self, value: &String) -> Result<Option<Vec<u8>>, Reason> {
        self.check().and_then(|()| Utf8.encode(value))
    }
}

#[test]
fn outage_of_source_state_or_sink_codec_only_delays() {
    for failing in 0..3 {
        let codecs: [Remote; 3] = Default::default();
        let [source, state, sink] = codecs.clone();
        let sink = Topic::new(TEXTS.name(), Utf8, sink);
        let fold = move |text: String, word: Word| {
            let text = text + &word.value;
            Step::to(text.clone()).send(sink.send(word.key, text))
        };
        let stage = Stage::named(STAGE).fold(
            Topic::new(WORDS.name(), Utf8, source),
            State::new(STATE.name(), state),
            fold,
        );
        let mut test = application_of(stage.sink(TEXTS).configure(dead_letter_after(1))).test();
        test.send_words("k", "a").run();

        codecs[failing].0.store(true, Relaxed);
        test.send_words("k", "b c")
            .send_words("new", "x")
            .advance(60 * SECOND);
        assert_eq!(test.emitted_texts(), ["a"]);

        codecs[failing].0.store(false, Relaxed);
        test.advance(2 * SECOND);
        assert_eq!(
            (test.state_of("k"), test.emitted_texts().len()),
            ("abc".to_owned(), 4)
        );
        assert!(test.engine(STAGE).dead_letters().is_empty());
    }
}

#[test]
fn outage_within_the_logic_only_delays() {
    let remote = Remote::default();
    let codec = remote.clone();
    let fold = move |text: String, word: Word| {
        let text = text + &codec.decode(word.value.as_bytes())?;
        Ok::<_, Reason>(Step::to(text))
    };
    let stage = Stage::named(STAGE).fold(WORDS, STATE, fold);
    let mut test = application_of(stage.configure(dead_letter_after(1))).test();

    remote.0.store(true, Relaxed);
    test.send_words("k", "a b").advance(60 * SECOND);
    remote.0.store(false, Relaxed);
    test.advance(2 * SECOND);
    assert!(test.engine(STAGE).dead_letters().is_empty());
    assert_eq!(test.state_of("k"), "ab");
}
