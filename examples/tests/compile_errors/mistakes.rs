//! Common mistakes. `tests/compile-errors` checks that the compiler prints the text of each `error:` comment.

use keyway::{Output, Record, Route};
use keyway_stages::{Message, Stage, State, Topic, Utf8};

const TOPIC: Topic<Utf8, Utf8> = Topic::new("t", Utf8, Utf8);

async fn borrowing(_: &Record) {}

async fn owning(_: Record) {}

async fn batch(_: Vec<Record>) {}

async fn logic(_: Message<String, String>) {}

fn main() {
    // error: pass it to `async_handler`
    let _ = Route::handler(borrowing);
    // error: a handler can't return `impl
    let _ = Route::handler(|record| owning(record.clone()));
    // error: pass it to `async_batch_handler`
    let _ = Route::batch_handler(batch);
    // error: a handler can't return `bool`
    let _ = Route::handler(|_| true);
    // error: a handler can't return `(
    let _ = Route::handler(|_| (Output::to("a"), Output::to("b")));
    // error: write `Box<dyn Error + Send + Sync>` for `Box<dyn Error>`
    let _ = Route::handler(|_| Ok::<(), Box<dyn std::error::Error>>(()));
    // error: Result<(), u16>`
    let _ = Route::handler(|_| Err::<(), u16>(503));
    // error: a stage's logic can't be async
    let _ = Stage::named("s").on(TOPIC, logic);
    // error: wrap the next state in `Step::to(state)`
    let _ = Stage::named("s").fold(TOPIC, State::new("c", Utf8), |state, _| state);
}
