async fn flush(rows: &mut Vec<(Record, Ack)>) {
    // Another member may own these by now, and have written newer rows.
    rows.retain(|(record, _)| !record.cancelled());
    if !rows.is_empty() {
        let (records, acks): (Vec<_>, Vec<_>) = rows.drain(..).unzip();
        let flush = Flush::new(acks);
        flush.finish(write(&records).await.map_err(Failure::unavailable));
    }
}

async fn gather(mut records: RecordStream) {
    let (mut rows, mut timer) = (Vec::new(), tokio::time::interval(Duration::from_secs(1)));
    loop {
        tokio::select! {
            () = records.flush_requested() => flush(&mut rows).await,
            _ = timer.tick() => flush(&mut rows).await,
            next = records.recv() => match next {
                Some(row) => rows.push(row),
                None => break flush(&mut rows).await,
            },
        }
    }
}
