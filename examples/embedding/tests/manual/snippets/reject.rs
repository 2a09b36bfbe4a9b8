/// Blocks, so call it within `spawn_blocking`. `sender` is from `Engine::sender`.
fn reject(sender: &Sender, topic: &str, record: &Record) -> Result<Outcome, Failure> {
    let receipt = sender.send([Output::copy_of(record, topic)?]);
    receipt.wait(Duration::from_secs(30)).map_err(Failure::unavailable)?;
    Ok(Outcome::Skip)
}
