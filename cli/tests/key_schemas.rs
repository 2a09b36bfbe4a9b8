//! The warning about keys with several schema ids.

use crate::common::topic::{Topic, finish};
use crate::exec_child;
use crate::http::{OK, Server};

#[test]
fn second_key_schema_warns_once() {
    let registry = Server::with_transport(
        |_| OK.to_owned(),
        br#"{"schema":"\"int\""}"#,
        |stream| Some(Box::new(stream)),
    );
    let decoding = format!("--schema-registry {} --decode-keys", registry.address);
    for (ids, warnings) in [([1, 1, 1], 0), ([1, 2, 3], 1)] {
        let topic = Topic::new();
        for id in ids {
            topic.add([0, 0, 0, 0, id, 2], Some("\0\0\0\0\x09\x02"), &[]);
        }
        for options in ["", &decoding] {
            let (_, log) = finish(
                &mut topic.command(
                    &exec_child::handler(exec_child::COMPLETE_ALL),
                    &format!("--records 3 {options}"),
                ),
                0,
            );
            assert_eq!(log.matches("key-schema-changed").count(), warnings, "{log}");
        }
    }
    assert!(include_str!("../../docs/runbook.md").contains("### Key schema changed\n"));
}
