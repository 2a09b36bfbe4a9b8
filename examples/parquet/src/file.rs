//! Writes one batch as one Parquet file, durably.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use keyway::Record;
use parquet::basic::Compression;
use parquet::data_type::{ByteArray, ByteArrayType, DataType, Int32Type, Int64Type};
use parquet::file::properties::WriterProperties;
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::parser::parse_message_type;

const SCHEMA: &str = "message record {
    optional int32 partition;
    optional int64 offset;
    optional int64 timestamp (TIMESTAMP(MILLIS, true));
    optional binary key;
    optional binary value;
}";

/// Returns once the file would survive a power failure. Until then it has a hidden name, which readers skip.
pub(crate) fn write(folder: &Path, records: &[Record]) -> Result<()> {
    let mut file = tempfile::Builder::new()
        .prefix(".")
        .rand_bytes(16)
        .make_in(folder, |path| File::create_new(path))?;
    encode(file.as_file_mut(), records)?;
    file.as_file().sync_all()?;
    // A name made of offsets could replace a file with other rows, since a rerun may form other batches.
    let name = file
        .path()
        .file_name()
        .unwrap_or_default()
        .to_string_lossy();
    let path = folder.join(format!("part{name}.parquet"));
    file.persist_noclobber(path)?;
    Ok(File::open(folder)?.sync_all()?)
}

fn encode(file: &mut File, records: &[Record]) -> Result<()> {
    let properties = WriterProperties::builder()
        .set_compression(Compression::SNAPPY)
        .set_dictionary_enabled(false);
    let mut writer = SerializedFileWriter::new(
        file,
        Arc::new(parse_message_type(SCHEMA)?),
        Arc::new(properties.build()),
    )?;
    let mut rows = writer.next_row_group()?;
    write_column::<Int32Type>(&mut rows, records, |record| Some(record.partition()))?;
    write_column::<Int64Type>(&mut rows, records, |record| Some(record.offset()))?;
    write_column::<Int64Type>(&mut rows, records, Record::timestamp)?;
    write_column::<ByteArrayType>(&mut rows, records, |record| {
        record.key().map(ByteArray::from)
    })?;
    write_column::<ByteArrayType>(&mut rows, records, |record| {
        record.value().map(ByteArray::from)
    })?;
    rows.close()?;
    writer.close()?;
    Ok(())
}

fn write_column<T: DataType>(
    rows: &mut SerializedRowGroupWriter<'_, &mut File>,
    records: &[Record],
    value_of: impl Fn(&Record) -> Option<T::T>,
) -> Result<()> {
    let values: Vec<_> = records.iter().map(value_of).collect();
    let definition_levels: Vec<i16> = values.iter().map(|value| value.is_some().into()).collect();
    let present: Vec<_> = values.into_iter().flatten().collect();
    let mut column = rows.next_column()?.context("the schema lacks a column")?;
    column
        .typed::<T>()
        .write_batch(&present, Some(&definition_levels), None)?;
    Ok(column.close()?)
}
