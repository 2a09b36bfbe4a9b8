//! Tests of rendering and keyboard handling, without a terminal.

use serde_json::json;

use super::controls::{Action, AdminRequest, Controls};
use super::source::Source;
use super::{screen, terminal};

/// Returns a member with failing records at these offsets of its partition.
fn member(partition: i32, offsets: impl IntoIterator<Item = i64>) -> Source {
    let problem = |offset| {
        json!({"kind": "key_fails", "level": "bad", "runbook": "a-key-fails", "topic": "orders", "partition": partition,
            "offset": offset, "key": format!("customer-{offset}"), "error": "no\u{1b}[2J\naddress"})
    };
    let mut source = Source::new("url".to_owned());
    source.update(Ok(json!({
        "group": "billing", "member": "m", "totals": {"remaining": 31, "committed_lag": 40_000}, "recent": {},
        "verdict": null,
        "troubles": offsets.into_iter().map(problem).collect::<Vec<_>>(),
        "partitions": [{"topic": "orders", "partition": partition, "remaining": 31, "window": "fddw"}],
    })));
    source
}

fn typed(controls: &mut Controls, sources: &[Source], text: &str) -> Vec<Action> {
    let press = |key| {
        controls.update_selection(sources);
        controls.press(key, sources)
    };
    terminal::keys(text).into_iter().filter_map(press).collect()
}

fn request(sources: &[usize], path: &str) -> [Action; 1] {
    [Action::Send(AdminRequest {
        sources: sources.to_vec(),
        path: path.to_owned(),
    })]
}

#[test]
fn sums_members_and_escapes_their_text() {
    let text = screen::plain(&[member(0, [7]), member(1, [])]);
    assert!(
        text.starts_with("billing  2 members  ready    62 remaining (lag: 80,000)\n"),
        "{text}"
    );
    assert!(text.contains("no [2J address"), "{text}");
}

#[test]
fn confirmation_survives_list_changes() {
    let (mut controls, before) = (Controls::new(true), [member(0, [7]), member(1, [8, 9])]);
    assert_eq!(typed(&mut controls, &before, "g\r\x1b[Bg"), []);
    let after = [member(0, [5, 6, 7]), member(1, [9])];
    assert_eq!(
        typed(&mut controls, &after, "y"),
        request(&[1], "/give-up/orders/1/8")
    );
}

#[test]
fn admin_keys_follow_filter_and_need_token() {
    let (mut controls, sources) = (Controls::new(true), [member(0, [7]), member(1, [8, 9])]);
    assert_eq!(
        typed(&mut controls, &sources, "/Customer-9q\x7f\rr"),
        request(&[1], "/retry/orders/1/9")
    );
    assert_eq!(
        typed(&mut controls, &sources, "py"),
        request(&[0, 1], "/pause")
    );
    assert_eq!(
        typed(&mut Controls::new(false), &sources, "rgypyq"),
        [Action::Quit]
    );
}

#[test]
fn small_screen_keeps_selection_and_failures() {
    let (mut controls, sources) = (Controls::new(false), [member(0, 0..100)]);
    typed(&mut controls, &sources, &"j".repeat(70));
    for rows in 0..30 {
        let lines = screen::render_for_terminal(&sources, &controls, rows * 3, rows);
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

#[test]
fn details_fit_80_columns() {
    let error = "connection refused ".repeat(20) + "the end";
    let mut sources = [member(0, [7])];
    sources[0].statuses[0].troubles[0].error = Some(error);
    let mut controls = Controls::new(true);
    typed(&mut controls, &sources, "\r");
    let lines = screen::render_for_terminal(&sources, &controls, 80, 24);
    assert!(lines.iter().all(|(_, text)| text.len() <= 80), "{lines:?}");
    assert!(
        lines.iter().any(|(_, text)| text.ends_with("the end")),
        "{lines:?}"
    );

    typed(&mut controls, &sources, "g");
    assert!(controls.prompt().contains("No copy is kept"));
    assert_eq!(
        typed(&mut controls, &sources, "nRy"),
        request(&[0], "/retry")
    );
}
