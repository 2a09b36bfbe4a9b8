//! Restoring many partitions at once: short changelogs are read together, and all others one by one.

use keyway_tests::proxy::Proxy;
use keyway_tests::proxy::simulated::SimulatedCluster;
use keyway_tests::random::Random;

use super::*;
use crate::reader::OpenTransaction;

const LIST_OFFSETS: i16 = 2;

/// Folds these words, each with its partition and key, and stops.
fn folded(partitions: i32, words: &[(i32, String, String)]) -> Fixture {
    let fixture = Fixture::empty();
    fixture.create("words", partitions, &[]);
    fixture.create("texts", 1, &[]);
    fixture.create("state", partitions, &[COMPACT]);
    let records = words
        .iter()
        .map(|(partition, key, word)| (Some(*partition), Some(&**key), &**word));
    fixture.cluster.produce(&fixture.topic("words"), records);
    let running = fixture
        .start(concatenating_stage())
        .expect("the application starts");
    fixture.read(&running, "texts", words.len());
    stop(running);
    fixture
}

/// Returns words of 100 kB that don't compress, each with its own key.
fn large_words(partitions: i32, count: i32) -> Vec<(i32, String, String)> {
    let mut random = Random::of(1);
    let mut word =
        || String::from_iter((0..100_000).map(|_| char::from(random.below(33..127) as u8)));
    Vec::from_iter((0..count).map(|n| (n % partitions, format!("k{n}"), word())))
}

fn wait_for_restores(running: &Running, count: usize) {
    wait::until(&format!("{count} restores"), WAIT_TIMEOUT, || {
        assert!(running.ended().is_none(), "{:?}", running.ended());
        let done = running.restores().iter().filter(|it| it.is_done).count();
        (done >= count).then_some(())
    });
}

/// Appends to each key's text, and expects the earlier word before it.
fn assert_restored(fixture: &Fixture, running: &Running, words: &[(i32, String, String)]) {
    let records = words
        .iter()
        .map(|(partition, key, _)| (Some(*partition), Some(&**key), "!"));
    fixture.cluster.produce(&fixture.topic("words"), records);
    let mut texts = fixture
        .wait_for_texts(running, 2 * words.len())
        .split_off(words.len());
    let mut expected = Vec::from_iter(words.iter().map(|(_, _, word)| format!("{word}!")));
    texts.sort();
    expected.sort();
    assert!(texts == expected, "some state was not restored");
}

#[test]
fn restores_share_clients_and_requests() {
    const PARTITIONS: i32 = 64;
    // The first partition is empty, and the last too long to be read with the others.
    let partitions = (1..PARTITIONS).chain([PARTITIONS - 1; 2_100]);
    let words = Vec::from_iter(
        partitions
            .zip(0..)
            .map(|(p, n)| (p, format!("k{n}"), format!("w{n}"))),
    );
    let fixture = folded(PARTITIONS, &words);
    let network = SimulatedCluster::start(fixture.cluster, 1);
    let mut client = fixture.cluster.client();
    client.set("bootstrap.servers", network.address());
    let application = fixture.application().stage(concatenating_stage());
    let running = application.start(&client).expect("the application starts");
    wait_for_restores(&running, PARTITIONS as usize);
    let usage = network.usage();
    // A member has a few clients of its own, and wakes its fetcher with this request after each restore.
    assert!(usage.opened < PARTITIONS as usize / 2, "{usage:?}");
    assert!(
        usage.requests_of(LIST_OFFSETS) < 2 * PARTITIONS as usize,
        "{usage:?}"
    );
    assert_restored(&fixture, &running, &words);
    stop(running);
}

#[test]
fn short_changelogs_beyond_the_budget_are_whole() {
    // 24 MB, in logs that each take several fetches.
    let words = large_words(3, 240);
    let fixture = folded(3, &words);
    let running = fixture
        .start(concatenating_stage())
        .expect("the application starts");
    assert_restored(&fixture, &running, &words);
    stop(running);
}

#[test]
fn open_transaction_delays_only_its_partition() {
    let words = Vec::from_iter((0..4).map(|n| (n, format!("k{n}"), format!("w{n}"))));
    let fixture = folded(4, &words);
    let open = OpenTransaction::begin(fixture.cluster, &fixture.topic("state"), "no entry");
    let running = fixture
        .start(concatenating_stage())
        .expect("the application starts");
    wait_for_restores(&running, 3);
    wait::until("the first partition waits", WAIT_TIMEOUT, || {
        let status = running.engine("joining").expect("a stage").status();
        assert!(!running.restores()[0].is_done);
        (status.preparing.first()?.lasting > Duration::from_secs(1)).then_some(())
    });
    open.abort();
    assert_restored(&fixture, &running, &words);
    stop(running);
}

#[test]
fn durable_store_downloads_only_the_ends() {
    let words = large_words(2, 200);
    let (fixture, directory) = (
        folded(2, &words),
        tempfile::tempdir().expect("a temporary directory"),
    );
    let [cold, warm] = [(); 2].map(|()| {
        let proxy = Proxy::start(fixture.cluster);
        let mut client = fixture.cluster.client();
        client.set("bootstrap.servers", proxy.address());
        // The member would sample its source for the fetch size.
        client.set("fetch.max.bytes", "1048576");
        let running = fixture
            .durable_application(directory.path())
            .start(&client)
            .expect("the application starts");
        wait_for_restores(&running, 2);
        stop(running);
        proxy.fetched_bytes()
    });
    assert!(warm < cold / 2, "{warm} of {cold} bytes");
}
