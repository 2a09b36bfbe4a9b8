//! Tests the status pages of `keyway run` and `keyway group serve` in a real browser.

use std::fs;

use keyway::testing::MockBroker;
use keyway_tests::browser::{Browser, ENTER, TAB};
use keyway_tests::exec_child;
use keyway_tests::http_process::HttpProcess;
use keyway_tests::wait;
use keyway_tests::world::{WAIT_TIMEOUT, World};
use serde_json::json;
use tempfile::TempDir;

const TOKEN: &str = "a-token-of-sufficient-length";

/// A member whose handler fails on the value `poison` while the file `error` exists, and a browser on its status page.
struct Fixture {
    browser: Browser,
    served: HttpProcess,
    files: TempDir,
    broker: MockBroker,
}

impl Fixture {
    /// Uses the mock broker, since a real one rejects a topic name that contains HTML.
    fn new(topic: &str, partitions: i32, error: &str, more: &[&str]) -> Self {
        let broker = MockBroker::start(1).expect("a broker");
        broker.create_topic(topic, partitions).expect("a topic");
        let files = tempfile::tempdir().expect("a temporary directory");
        let folder = files.path().display();
        fs::write(
            files.path().join("error"),
            format!(r#""error":{}"#, json!(error)),
        )
        .expect("written");
        fs::write(files.path().join("TOKENFILE"), TOKEN).expect("written");
        let script = format!(
            r#"while read -r line; do
                case $line in *poison*) error=$(cat '{folder}/error' 2>&-);; *) error=;; esac
                if [ -n "$error" ]; then respond retry "$error"; else respond done; fi
            done"#
        );
        let handler = format!("--handler={}", exec_child::handler(&script));
        let (brokers, admin) = (
            broker.bootstrap(),
            format!("--http-admin={folder}/TOKENFILE"),
        );
        let run = [
            "run",
            "--brokers",
            &brokers,
            "--group=billing",
            "--topic=^.*",
            "--circuit=off",
            &handler,
            &admin,
        ];
        let served = HttpProcess::command(&[&run, more].concat());
        let browser = Browser::start();
        browser.open(&served.url());
        Self {
            browser,
            served,
            files,
            broker,
        }
    }

    /// Produces a record that fails, three more of the same key, and one of another key.
    fn poison(&self, topic: &str, partition: i32, key: &str) {
        for (key, value) in [
            (key, "poison"),
            (key, "a"),
            (key, "b"),
            (key, "c"),
            ("other", "d"),
        ] {
            self.broker
                .produce(topic, partition, key.as_bytes(), value.as_bytes())
                .expect("written");
        }
        self.browser
            .until_shown("#troubles", "Waiting behind it: 3 records");
    }
}

/// Presses the tab key until an element with this selector has the focus.
fn tab_to(browser: &Browser, selector: &str) {
    let is_reached = (0..20).any(|_| {
        browser.press(TAB);
        browser.count(&format!("{selector}:focus-visible")) == 1
    });
    assert!(is_reached, "{selector}");
}

fn until_redrawn(browser: &Browser) {
    let before = browser.text("header");
    wait::until("the page refreshes", WAIT_TIMEOUT, || {
        (browser.text("header") != before).then_some(())
    });
}

/// Evaluates to the background's luminance and the lowest contrast ratio of any text, as WCAG 2 defines them.
const CONTRAST_SCRIPT: &str = r"(() => {
    const linear = value => value <= 0.04045 ? value / 12.92 : ((value + 0.055) / 1.055) ** 2.4;
    const light = colour => [0.2126, 0.7152, 0.0722].reduce((sum, part, at) => sum + part * linear(colour.match(/\d+/g)[at] / 255), 0.05);
    const behind = element => {
        const colour = getComputedStyle(element).backgroundColor;
        return colour.startsWith('rgba') ? behind(element.parentNode) : light(colour);
    };
    const ratios = [...document.querySelectorAll('main *')].filter(element => element.innerText)
        .map(element => light(getComputedStyle(element).color) / behind(element));
    return [behind(document.body), Math.min(...ratios.map(ratio => Math.max(ratio, 1 / ratio)))];
})()";

#[test]
fn stuck_key_is_shown_until_it_recovers() {
    let options = ["--log-keys", "--retry=1s,1,1s,600"];
    let fixture = Fixture::new("orders", 6, "customer 17 has no address", &options);
    let browser = &fixture.browser;
    browser.until_shown("#verdict", "All is well");
    fixture.poison("orders", 4, "customer-17");
    browser.until_shown("#verdict", "One key is stuck");
    for words in [
        "Key “customer-17” is failing",
        "orders-4, offset 0",
        "of 600 has failed",
        "customer 17 has no address",
        "the record is put on hold",
        "runbook: a-key-fails",
    ] {
        browser.until_shown("#troubles", words);
    }
    browser.until_shown("tbody tr:nth-child(5)", "a key is failing\t\n\t4\t5\t");
    for (scheme, is_bright) in [("light", true), ("dark", false)] {
        let media = json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]});
        browser.devtools("Emulation.setEmulatedMedia", &media);
        let [background, contrast]: [f64; 2] =
            serde_json::from_value(browser.eval(CONTRAST_SCRIPT)).expect("two numbers");
        assert_eq!(background > 0.5, is_bright);
        assert!(contrast >= 4.5, "{scheme}: {contrast}");
    }
    browser.assert_fits_a_phone();

    fs::remove_file(fixture.files.path().join("error")).expect("the error file exists");
    browser.until_shown("#verdict", "All is well");
    assert_eq!(browser.count("#troubles"), 0);
    fixture.served.process.kill();
    browser.until_shown("#verdict", "Keyway is not responding");
}

/// The page's `dom.js` must insert strings as text, never as HTML.
#[test]
fn topic_key_and_error_are_escaped() {
    let [topic, key, error] =
        ["topic", "key", "error"].map(|name| format!("\"'><img src={name} onerror=window.ran=1>"));
    let fixture = Fixture::new(&topic, 1, &error, &["--log-keys"]);
    let browser = &fixture.browser;
    fixture.poison(&topic, 0, &key);
    for (place, text) in [
        ("article .line", &topic),
        ("tbody", &topic),
        ("article h3", &key),
        (".error", &error),
    ] {
        browser.until_shown(place, text);
    }
    assert_eq!(browser.count("img"), 0);
    assert_eq!(browser.eval("'ran' in window"), false);
    browser.assert_fits_a_phone();
}

#[test]
fn failing_tenant_is_shown_as_text() {
    let tenant = "<img src=tenant onerror=window.ran=1>";
    let fixture = Fixture::new("t", 1, "down", &["--log-keys", "--tenant=prefix:/"]);
    for number in 0..100 {
        let key = format!("{tenant}/{number}");
        let produced = fixture.broker.produce("t", 0, key.as_bytes(), b"poison");
        produced.expect("written");
    }
    let browser = &fixture.browser;
    browser.until_shown("#troubles", &format!("tenant “{tenant}” is open"));
    browser.until_shown("#tenants", tenant);
    browser.until_shown("#tenants", "outage");
    assert_eq!(browser.count("img"), 0);
    browser.assert_fits_a_phone();
}

#[test]
fn large_page_is_fast_and_keyboard_accessible() {
    let fixture = Fixture::new("orders", 500, "no address", &["--retry=1"]);
    let browser = &fixture.browser;
    fixture.poison("orders", 77, "customer-17");
    assert!(
        !browser.text("body").contains("customer-17"),
        "keys are hidden without --log-keys"
    );

    // Measure the CPU time of the page's thread, which other load on the machine does not raise.
    browser.devtools("Performance.enable", &json!({"timeDomain": "threadTicks"}));
    browser.open(&fixture.served.url());
    browser.until_shown("#partitions", "500, with 1 in trouble");
    let metrics = browser.devtools("Performance.getMetrics", &json!({}));
    let tasks = metrics["metrics"]
        .as_array()
        .expect("a list")
        .iter()
        .find(|metric| metric["name"] == "TaskDuration");
    let seconds = tasks
        .and_then(|metric| metric["value"].as_f64())
        .expect("the TaskDuration metric");
    println!("500 partitions: {seconds:.3} s");
    assert!(seconds > 0.0 && seconds < 1.0);
    assert_eq!(
        (browser.count(".cells i"), browser.count("tbody tr")),
        (500, 1)
    );
    browser.assert_fits_a_phone();

    // Giving up would discard the record, so only the retry can be copied.
    assert_eq!(
        (browser.count(".command"), browser.count(".command button")),
        (2, 1)
    );
    browser.until_shown("#troubles", "no copy is kept");
    assert!(!browser.text("body").contains("::"), "no Rust names");
    browser.screenshot("give-up-phone");
    fs::remove_file(fixture.files.path().join("error")).expect("the error file exists");
    tab_to(browser, "button");
    browser.press(ENTER);
    until_redrawn(browser);
    let copied = browser.eval("getSelection().toString()");
    tab_to(browser, "input");
    browser.press("orders/49");
    let pasted = std::process::Command::new("sh")
        .args(["-c", copied.as_str().expect("the copied command")])
        .current_dir(fixture.files.path())
        .output();
    assert!(
        pasted.expect("the shell starts").status.success(),
        "{copied}"
    );
    // The problem list above the input field disappears, and the field keeps the focus.
    browser.until_shown("#verdict", "All is well");
    browser.press("9");
    browser.until_shown("tbody tr:only-child", "orders-499");
}

#[test]
fn group_page_shows_remaining_records() {
    let world = World::new(1);
    world.fill(100, 100);
    world.fail(|_, offset| offset == 3);
    let member = world.member("only").start();
    world.until_finished(99);
    member.end();
    let other = world.cluster.unique("without-commits");
    let served = HttpProcess::start(
        world.cluster.bootstrap(),
        &["--group", &world.group, "--group", &other],
    );
    let browser = Browser::start();
    browser.open(&served.url());
    browser.until_shown("#groups", &world.group);
    tab_to(&browser, &format!("a[href='#{}']", world.group));
    browser.press(ENTER);
    browser.until_shown("#verdict", "The group is stopped");
    browser.until_shown("#verdict", "Remaining: 1 record. Committed lag: 97.");
    browser.assert_fits_a_phone();
}
