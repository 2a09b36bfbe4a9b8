fn start_of(preparation: &Preparation) -> Result<i64, Reason> {
    let partition = preparation.partition();
    let log_start = || preparation.log_range(partition).map(|log| log.start).map_err(Reason::of);
    match (stored_offset(preparation.topic_id(), partition.partition)?, preparation.committed()) {
        // Retention may have deleted the transaction markers between the two. Remove this case if you
        // acknowledge records before you store them: it would hide their loss.
        (Some(stored), Some(committed)) if stored < committed => {
            log_start().map(|start| if (stored..=committed).contains(&start) { start } else { stored })
        }
        (Some(stored), _) => Ok(stored),
        (None, _) => log_start(),
    }
}

fn service(builder: Builder) -> Builder {
    builder.external_offsets().prepare(|_, preparation| {
        preparation.spawn(|preparation| preparation.seek(start_of(preparation)?));
    })
}
