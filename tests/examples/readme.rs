//! The README's first program, with the brokers, the group and the topic as arguments.

use std::time::Duration;

use keyway::{Failure, Keyway, Record};

async fn charge(record: Record) -> Result<(), Failure> {
    println!("{}", record.id()); // an error is retried while its key waits
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().init();
    let engine = Keyway::connect(argument(1))
        .group(argument(2))
        .topics([argument(3)])
        .concurrency(1_024)
        .async_handler(charge)
        .build()?
        .start()?;
    // On SIGTERM or Ctrl-C, finish the records in flight, commit, and leave the group.
    engine.run_until_signal(Duration::from_secs(8)).await?;
    Ok(())
}

fn argument(index: usize) -> String {
    std::env::args().nth(index).expect("BROKERS GROUP TOPIC")
}
