/// `client` has `bootstrap.servers` and `group.id`.
fn run_to_end(client: &ClientConfig, topic: &str) -> Result<Report, Box<dyn Error>> {
    let group = Group::open(client, Duration::from_secs(30), OpenTransactions::LookPast)?;
    let partitions = group.partitions_of(topic)?;
    if partitions.is_empty() {
        return Err(format!("the topic {topic} does not exist, or is not authorized").into());
    }
    let mut ends = Vec::new();
    for (partition, end) in group.log_ends(&partitions)? {
        ends.push((partition, end?.offset));
    }
    let builder = Keyway::builder(client.clone()).topics([topic]);
    let engine = builder.handler(handle).build()?.start()?;
    let deadline = Instant::now() + Duration::from_secs(3_600);
    loop {
        match group.wait_for_offsets(&ends, Duration::from_secs(1)) {
            Err(_) if engine.ended().is_some() => break,
            Err(GroupError::Behind { .. }) if Instant::now() < deadline => {}
            result => break result?,
        }
    }
    engine.stop(Duration::from_secs(30));
    Ok(engine.wait()?)
}
