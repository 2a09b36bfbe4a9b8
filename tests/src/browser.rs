//! A headless Chromium, driven through chromedriver by the WebDriver protocol.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::wait;
use crate::world::WAIT_TIMEOUT;

/// WebDriver's code for the tab key.
pub const TAB: &str = "\u{e004}";

/// WebDriver's code for the enter key.
pub const ENTER: &str = "\u{e007}";

/// The shell script that runs chromedriver. It kills its whole process group when stdin closes, which also happens if
/// the test process is killed.
const DRIVER_SCRIPT: &str =
    r#"{ "$0" --port=0; echo "exited with status $?"; } 2>&1 & read -r _; kill -s KILL 0"#;

/// How often chromedriver is started. On a busy machine it may exit at once, as when its port is taken.
const MAX_STARTS: usize = 5;

/// Starts chromedriver, and returns it with its port. Starts it again if it exits or hangs.
fn start_driver(program: &str, files: &Path) -> (Child, String) {
    let mut outputs = String::new();
    for start in 0..MAX_STARTS {
        let log = files.join(format!("log-{start}"));
        let mut driver = Command::new("sh")
            .args(["-c", DRIVER_SCRIPT, program])
            .env("TMPDIR", files)
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(fs::File::create(&log).expect("the folder is writable"))
            .spawn()
            .expect("sh is installed");
        let output = || fs::read_to_string(&log).unwrap_or_default();
        let port = wait::try_until(WAIT_TIMEOUT, || {
            let text = output();
            let port = text
                .split_once("successfully on port ")
                .and_then(|(_, rest)| rest.split_once('.'));
            if text.contains("exited with status") {
                Some(None)
            } else {
                port.map(|(port, _)| Some(port.to_owned()))
            }
        });
        if let Some(port) = port.flatten() {
            return (driver, port);
        }
        let _ = driver.wait();
        eprintln!("chromedriver reported no port:\n{}", output());
        outputs += &output();
    }
    panic!("chromedriver reported no port in {MAX_STARTS} starts:\n{outputs}");
}

/// A browser with one window. It exits when dropped.
#[derive(Debug)]
pub struct Browser {
    driver: Child,
    /// The URL of the WebDriver session, to which commands are sent.
    session: String,
    _files: TempDir,
}

impl Browser {
    /// Starts a browser that can reach loopback only.
    ///
    /// # Panics
    /// If Chromium or chromedriver is missing.
    pub fn start() -> Self {
        let found = Command::new("chromedriver").arg("--version").output();
        found.expect("this test needs Chromium and chromedriver (Debian: chromium-driver)");
        let files = tempfile::tempdir().expect("a temporary folder");
        let (driver, port) = start_driver("chromedriver", files.path());
        let session = format!("http://127.0.0.1:{port}/session");
        let mut browser = Self {
            driver,
            session,
            _files: files,
        };
        let mut arguments = vec![
            "--headless",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--disable-background-networking",
            "--disable-component-update",
            "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
            "--window-size=1280,1000",
        ];
        // Chromium's sandbox does not start for root.
        arguments.extend(
            rustix::process::geteuid()
                .is_root()
                .then_some("--no-sandbox"),
        );
        let wanted = json!({"alwaysMatch": {"goog:chromeOptions": {"args": arguments}}});
        let started = browser.post("", &json!({"capabilities": wanted}));
        browser.session += &format!("/{}", started["sessionId"].as_str().expect("an id"));
        browser
    }

    #[track_caller]
    fn post(&self, path: &str, body: &Value) -> Value {
        let request = minreq::post(format!("{}{path}", self.session)).with_body(body.to_string());
        let response = request
            .with_timeout(WAIT_TIMEOUT.as_secs())
            .send()
            .expect("chromedriver responds");
        let mut json: Value = serde_json::from_slice(response.as_bytes()).expect("JSON");
        assert_eq!(
            response.status_code, 200,
            "{body}: {}",
            json["value"]["message"]
        );
        json["value"].take()
    }

    /// Loads a page.
    pub fn open(&self, url: &str) {
        self.post("/url", &json!({"url": url}));
    }

    /// Returns the value of a JavaScript expression. A promise is awaited.
    #[track_caller]
    pub fn eval(&self, expression: &str) -> Value {
        self.post(
            "/execute/sync",
            &json!({"script": format!("return {expression}"), "args": []}),
        )
    }

    /// Counts the elements that match a CSS selector.
    pub fn count(&self, selector: &str) -> u64 {
        let count = self.eval(&format!("document.querySelectorAll({selector:?}).length"));
        count.as_u64().expect("a number")
    }

    /// Returns the visible text of the first matching element, or an empty string.
    pub fn text(&self, selector: &str) -> String {
        let text = self.eval(&format!("document.querySelector({selector:?})?.innerText"));
        text.as_str().unwrap_or_default().to_owned()
    }

    /// Waits until the first element that matches shows these words.
    #[track_caller]
    pub fn until_shown(&self, selector: &str, words: &str) {
        let shown = wait::try_until(WAIT_TIMEOUT, || {
            self.text(selector).contains(words).then_some(())
        });
        assert!(
            shown.is_some(),
            "no {words:?} in {selector}, which shows {:?}. The page:\n{}",
            self.text(selector),
            self.text("body")
        );
    }

    /// Presses and releases one key after another.
    pub fn press(&self, keys: &str) {
        let stroke = |key| ["keyDown", "keyUp"].map(|kind| json!({"type": kind, "value": key}));
        let actions: Vec<_> = keys.chars().flat_map(stroke).collect();
        self.post(
            "/actions",
            &json!({"actions": [{"type": "key", "id": "keys", "actions": actions}]}),
        );
    }

    /// Asserts that the page needs no horizontal scrolling on a phone, and keeps that width.
    #[track_caller]
    pub fn assert_fits_a_phone(&self) {
        let phone = json!({"width": 360, "height": 740, "deviceScaleFactor": 1, "mobile": true});
        self.devtools("Emulation.setDeviceMetricsOverride", &phone);
        assert_eq!(self.eval("document.documentElement.scrollWidth"), 360);
    }

    /// Saves a screenshot in the folder `$KEYWAY_SCREENSHOTS`, if that is set.
    pub fn screenshot(&self, name: &str) {
        if let Some(folder) = std::env::var_os("KEYWAY_SCREENSHOTS") {
            let shot = self.devtools(
                "Page.captureScreenshot",
                &json!({"captureBeyondViewport": true}),
            );
            let png = BASE64_STANDARD
                .decode(shot["data"].as_str().expect("an image"))
                .expect("base64");
            fs::write(
                std::path::Path::new(&folder).join(format!("{name}.png")),
                png,
            )
            .expect("a writable folder");
        }
    }

    /// Sends a command of the Chrome DevTools Protocol.
    pub fn devtools(&self, command: &str, parameters: &Value) -> Value {
        self.post(
            "/goog/cdp/execute",
            &json!({"cmd": command, "params": parameters}),
        )
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // `wait` closes the driver's stdin first, which makes the driver exit.
        let _ = self.driver.wait();
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn driver_that_exits_is_started_again() {
        let files = tempfile::tempdir().expect("a temporary folder");
        let program = files.path().join("driver");
        let script = "#!/bin/sh\nmkdir \"$TMPDIR/started\" && exit 1\necho 'successfully on port 7.'\nexec sleep 600\n";
        fs::write(&program, script).expect("the folder is writable");
        fs::set_permissions(&program, fs::Permissions::from_mode(0o700))
            .expect("it is this user's file");
        let (mut driver, port) = start_driver(program.to_str().expect("UTF-8"), files.path());
        driver.wait().expect("the process is accessible");
        assert_eq!(port, "7");
    }
}
