//! Runs one of the services on a cluster, until SIGTERM or Ctrl-C.

use std::path::Path;

use anyhow::{Result, bail};
use keyway_services::shop::Bank;
use keyway_services::{
    configured, decisions, exactly_once, http, observed, sqlite, tested, totals,
};
use tokio::net::TcpListener;

const USAGE: &str = "name a service and its arguments:
  http BROKERS BANK_URL
  sqlite BROKERS FILE
  decisions BROKERS BANK_URL
  exactly_once BROKERS
  totals BROKERS
  tested BROKERS BANK_URL
  observed BROKERS BANK_URL LISTEN_ADDRESS
  configured FILE";

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().init();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let stop = keyway::shutdown_signal();
    match arguments[..] {
        ["http", brokers, url] => http::run(brokers, Bank::at(url)?, stop).await,
        ["sqlite", brokers, file] => sqlite::run(brokers, file.into(), stop).await,
        ["decisions", brokers, url] => decisions::run(brokers, Bank::at(url)?, stop).await,
        ["exactly_once", brokers] => exactly_once::run(brokers, stop).await,
        ["totals", brokers] => totals::run(brokers, stop).await,
        ["tested", brokers, url] => tested::run(brokers, Bank::at(url)?, stop).await,
        ["observed", brokers, url, address] => {
            let port = TcpListener::bind(address).await?;
            observed::run(brokers, Bank::at(url)?, port, stop).await
        }
        ["configured", file] => configured::run(Path::new(file), stop).await,
        _ => bail!(USAGE),
    }
}
