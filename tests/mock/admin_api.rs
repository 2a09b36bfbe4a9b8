//! The admin API of a service that embeds the library. `cli/tests/http_server.rs` tests each endpoint through the command.
//!
//! Needs the wall clock: a request waits for the engine's own thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use keyway::http::{Request, Response};
use keyway::{AdminApi, Answer, Record, Retry};

use crate::world::{AN_HOUR, Run, World};

const TOKEN: &str = "0123456789abcdef";
const BEARER: (&str, &str) = ("authorization", "Bearer 0123456789abcdef");
const ERROR: &str = "card 4000-1111 is declined";

/// A member with two records of one key. The first has failed, and its retry is an hour away.
struct Service {
    run: Run,
    admin: AdminApi,
    is_fixed: Arc<AtomicBool>,
    world: World,
}

impl Service {
    fn stuck() -> Self {
        let world = World::of(1);
        world.produce(2, 1);
        let is_fixed = Arc::new(AtomicBool::new(false));
        let succeeds = Arc::clone(&is_fixed);
        let handler = move |record: &Record| match record.offset() {
            0 if !succeeds.load(Ordering::SeqCst) => Err(ERROR),
            _ => Ok(()),
        };
        let run = Run::of(
            world
                .builder()
                .retry(Retry::every(AN_HOUR))
                .handler(handler),
        );
        run.until_status("the failing key", |status| {
            let mut troubles = status.troubles.iter();
            troubles.any(|trouble| trouble.kind.name() == "key_fails")
        });
        Self {
            run,
            admin: AdminApi::new(TOKEN).expect("a token"),
            is_fixed,
            world,
        }
    }

    fn send(&self, method: &str, path: &str, headers: &[(&str, &str)]) -> Answer {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body("").expect("a request");
        self.run.engine.answer_admin(&self.admin, &request)
    }
}

#[test]
fn retry_and_give_up_free_a_stuck_key() {
    for path in ["/retry", "/retry/t/0/0", "/give-up/t/0/0"] {
        let service = Service::stuck();
        service
            .is_fixed
            .store(path.starts_with("/retry"), Ordering::SeqCst);
        let answer = service.send("POST", path, &[BEARER]);
        assert_eq!(answer.status, 200, "{path}: {}", answer.body);
        service.world.until_committed(2);
    }
}

#[test]
fn strangers_change_nothing_and_see_no_errors() {
    let service = Service::stuck();
    for (headers, status) in [
        (&[][..], 401),
        (&[("host", "localhost")], 401),
        (&[("authorization", "Bearer 0123456789abcdeX")], 401),
        (&[BEARER, ("host", "other.example")], 403),
        (&[BEARER, ("origin", "http://other.example")], 403),
    ] {
        for path in ["/retry", "/give-up/t/0/0", "/pause", "/stop"] {
            let response = Response::<String>::from(service.send("POST", path, headers));
            assert_eq!(response.status().as_u16(), status, "{path} {headers:?}");
            assert_eq!(
                response.headers().contains_key("www-authenticate"),
                status == 401
            );
        }
        let answer = service.send("GET", "/status", headers);
        assert!(
            answer.status == 200 && !answer.body.contains(ERROR),
            "{answer:?}"
        );
    }
    assert!(
        service
            .send("GET", "/status", &[BEARER])
            .body
            .contains(ERROR)
    );
    // Requests apply in order, so this one would fail or hang after any of the others.
    assert_eq!(
        service.send("POST", "/give-up/t/0/0", &[BEARER]).status,
        200
    );
    service.world.until_committed(2);
    assert_eq!(service.run.seen.failures().len(), 1);
}

#[test]
fn limits_and_stop_reach_the_engine() {
    let service = Service::stuck();
    let answer = service.send("POST", "/limits?concurrency=3&rate=off", &[BEARER]);
    assert_eq!(answer.body, "concurrency is 3, rate is off\n");
    assert_eq!(
        service
            .send("POST", "/limits?concurrency=1M", &[BEARER])
            .status,
        400
    );
    assert_eq!(service.send("POST", "/stop", &[BEARER]).status, 200);
    assert!(
        service
            .run
            .end()
            .expect("a graceful shutdown")
            .all_committed
    );
}
