//! The same services on rdkafka's `StreamConsumer`, to compare with. Each is kept short: it loses no record, keeps the order
//! and stops when asked, but handles one record or batch at a time.

pub(crate) mod configured;
pub(crate) mod decisions;
pub(crate) mod exactly_once;
pub(crate) mod http;
pub(crate) mod observed;
pub(crate) mod sqlite;
pub(crate) mod tested;
pub(crate) mod totals;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use futures_util::{StreamExt, TryStreamExt};
use rdkafka::consumer::{Consumer, StreamConsumer};
use rdkafka::producer::{FutureProducer, FutureRecord, Producer};
use rdkafka::{ClientConfig, Message};
use tokio::time::sleep;

use crate::shop::*;
