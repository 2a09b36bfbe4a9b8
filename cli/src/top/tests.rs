//! Screens and keys, without a terminal.

use serde_json::json;

use super::controls::{Controls, Order, Wish};
use super::status::Source;
use super::{screen, terminal};

/// Returns a member in whose partition these offsets fail.
fn member(partition: i32, offsets: impl IntoIterator<Item = i64>) -> Source {
    let trouble = |offset| {
        json!({"kind": "key_fails", "level": "bad", "runbook": "a-key-fails", "topic": "orders", "partition": partition,
            "offset": offset, "key": format!("customer-{offset}"), "error": "no\u{1b}[2J\naddress"})
    };
    let mut source = Source::new("url".to_owned());
    source.take(Ok(json!({
        "group": "billing", "member": "m", "totals": {"remaining": 31, "committed_lag": 40_000}, "recent": {},
        "troubles": offsets.into_iter().map(trouble).collect::<Vec<_>>(),
        "partitions": [{"topic": "orders", "partition": partition, "remaining": 31, "window": "fddw"}],
    })));
    source
}

fn typed(controls: &mut Controls, sources: &[Source], text: &str) -> Vec<Wish> {
    let press = |key| {
        controls.keep_choice(sources);
        controls.press(key, sources)
    };
    terminal::keys(text).into_iter().filter_map(press).collect()
}

fn order(sources: &[usize], path: &str) -> [Wish; 1] {
    [Wish::Send(Order {
        sources: sources.to_vec(),
        path: path.to_owned(),
    })]
}

#[test]
fn members_are_added_up_and_their_texts_stay_text() {
    let text = screen::plain(&[member(0, [7]), member(1, [])]);
    assert!(
        text.starts_with("billing  2 members  ready    62 left (Kafka: 80,000)\n"),
        "{text}"
    );
    assert!(text.contains("no [2J address"), "{text}");
}

#[test]
fn the_record_that_was_asked_about_is_given_up_even_if_the_list_has_changed() {
    let (mut controls, before) = (Controls::new(true), [member(0, [7]), member(1, [8, 9])]);
    assert_eq!(typed(&mut controls, &before, "g\r\x1b[Bg"), []);
    let after = [member(0, [5, 6, 7]), member(1, [9])];
    assert_eq!(
        typed(&mut controls, &after, "y"),
        order(&[1], "/give-up/orders/1/8")
    );
}

#[test]
fn keys_act_on_what_the_filter_shows_and_only_with_a_token() {
    let (mut controls, sources) = (Controls::new(true), [member(0, [7]), member(1, [8, 9])]);
    assert_eq!(
        typed(&mut controls, &sources, "/Customer-9q\x7f\rr"),
        order(&[1], "/retry/orders/1/9")
    );
    assert_eq!(
        typed(&mut controls, &sources, "py"),
        order(&[0, 1], "/pause")
    );
    assert_eq!(
        typed(&mut Controls::new(false), &sources, "rgypyq"),
        [Wish::Quit]
    );
}

#[test]
fn a_small_screen_keeps_the_chosen_trouble_and_a_failing_cell() {
    let (mut controls, sources) = (Controls::new(false), [member(0, 0..100)]);
    typed(&mut controls, &sources, &"j".repeat(70));
    for rows in 0..30 {
        let lines = screen::fitted(&sources, &controls, rows * 3, rows);
        assert_eq!(lines.len(), rows.max(2));
        assert!(
            rows < 10
                || lines
                    .iter()
                    .any(|(_, text)| text.starts_with("> orders/0/70")),
            "{lines:?}"
        );
    }
    assert_eq!(screen::window("ddddfwduu", 3), "#F.");
}
