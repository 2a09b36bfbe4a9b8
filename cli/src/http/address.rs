//! Reads the address to listen on.

use std::net::{Ipv4Addr, SocketAddr};

const EXPECTED: &str = "a port such as 9464, which only this machine can reach, or an IP address with a port, such as \
    0.0.0.0:9464 for all networks";

/// Reads `9464`, `localhost:9464`, `0.0.0.0:9464`, `[::1]:9464`, and each of these as a URL.
pub(crate) fn address(text: &str) -> Result<SocketAddr, String> {
    let text = text.trim().to_ascii_lowercase();
    let text = text.strip_prefix("http://").unwrap_or(&text);
    let text = text.trim_end_matches('/');
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    let (host, port) = text.rsplit_once(':').unwrap_or(("localhost", text));
    let port: u16 = port.parse().map_err(|_| EXPECTED)?;
    match host {
        "localhost" => Ok((Ipv4Addr::LOCALHOST, port).into()),
        "*" => Ok((Ipv4Addr::UNSPECIFIED, port).into()),
        // Some programs take this for all networks, others for loopback.
        "" => Err(format!(
            "write {port} for this machine alone, or 0.0.0.0:{port} for all networks"
        )),
        _ => Err(EXPECTED.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::address;

    #[test]
    fn only_an_explicit_address_leaves_the_machine() {
        for (text, read) in [
            ("9464", "127.0.0.1:9464"),
            (" http://LocalHost:9464/ ", "127.0.0.1:9464"),
            ("[::1]:0", "[::1]:0"),
            ("0.0.0.0:1", "0.0.0.0:1"),
            ("*:1", "0.0.0.0:1"),
        ] {
            assert_eq!(address(text).expect(text).to_string(), read);
        }
        for text in [
            "",
            ":9464",
            "0.0.0.0",
            "65536",
            "::1",
            "https://localhost:1",
        ] {
            assert!(address(text).is_err(), "{text}");
        }
    }
}
