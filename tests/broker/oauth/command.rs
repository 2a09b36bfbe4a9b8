//! The command logs in by OIDC, by a file and by a command, with tokens that expire within seconds.

use std::fs;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use keyway::OauthToken;
use keyway::group::{Group, OpenTransactions};
use keyway_tests::cluster::Cluster;
use keyway_tests::command::{Running, run_json};
use keyway_tests::exec_child;
use keyway_tests::world::{WAIT_TIMEOUT, World};
use keyway_tests::{count, http_service, wait};
use serde_json::json;
use tempfile::NamedTempFile;

use super::OAUTH_CLUSTER_CONFIG;

const LIFETIME_SECONDS: u64 = 8;
const CLIENT_SECRET: &str = "hunter2/+=";
/// The start of every token: the header of an unsecured JWT.
const JWT_HEADER: &str = "eyJhbGciOiJub25lIn0";

fn now() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("after 1970")
        .as_secs()
}

/// An identity provider.
#[derive(Default)]
struct Issuer {
    /// When the latest token expires, in Unix seconds.
    expiry: AtomicU64,
    is_down: AtomicBool,
    has_new_principal: AtomicBool,
}

impl Issuer {
    fn token(&self) -> String {
        let expiry = now() + LIFETIME_SECONDS;
        self.expiry.fetch_max(expiry, Relaxed);
        let subject = if self.has_new_principal.load(Relaxed) {
            "other"
        } else {
            "reader"
        };
        let claims = json!({"sub": subject, "iat": 1, "exp": expiry});
        format!(
            "{JWT_HEADER}.{}.",
            BASE64_URL_SAFE_NO_PAD.encode(claims.to_string())
        )
    }

    /// Starts the token endpoint, and returns its URL. Its errors repeat the credentials.
    fn serve(self: &Arc<Self>) -> String {
        let issuer = Arc::clone(self);
        http_service::start_with_body(move |request| {
            let credentials = format!(
                "Basic {}",
                BASE64_STANDARD.encode(format!("app:{CLIENT_SECRET}"))
            );
            let is_valid = request.authorization == credentials
                && request.body == "grant_type=client_credentials&scope=kafka&audience=brokers";
            if issuer.is_down.load(Relaxed) {
                (
                    "503 Service Unavailable",
                    json!({"error": CLIENT_SECRET}).to_string(),
                )
            } else if is_valid {
                (
                    "200 OK",
                    json!({"access_token": issuer.token(), "expires_in": 3600}).to_string(),
                )
            } else {
                (
                    "401 Unauthorized",
                    json!({"error": "invalid_client", "error_description": request.authorization})
                        .to_string(),
                )
            }
        })
    }
}

/// A `keyway run` that copies a topic, with the most verbose logs that users can turn on for authentication.
struct Run<'c> {
    cluster: &'c Cluster,
    /// The options that connect, for any subcommand.
    connect: Vec<String>,
    topics: [String; 2],
    log: NamedTempFile,
    process: Running,
    /// Called while the test waits.
    tick: &'c dyn Fn(),
}

impl<'c> Run<'c> {
    fn start(cluster: &'c Cluster, login: &[&str], tick: &'c dyn Fn()) -> Self {
        let topics = ["in", "out"].map(|name| cluster.unique(name));
        topics
            .iter()
            .for_each(|topic| cluster.create_topic(topic, 1, &[]));
        let group = cluster.unique("group");
        let common = [
            "-b",
            cluster.bootstrap(),
            "-G",
            &group,
            "-Xsecurity.protocol=sasl_plaintext",
            "-Xdebug=security",
        ];
        let connect = [&common, login].concat();
        let log = NamedTempFile::new().expect("a temporary file");
        tick();
        let arguments = [
            &["run", "-t", &topics[0], "--output", &topics[1]],
            &connect[..],
        ]
        .concat();
        let process = Running::logged(&arguments, log.reopen().expect("the path exists"));
        Self {
            cluster,
            connect: connect.into_iter().map(str::to_owned).collect(),
            topics,
            log,
            process,
            tick,
        }
    }

    fn until(&self, what: &str, condition: impl Fn() -> bool) {
        let reached = wait::try_until(WAIT_TIMEOUT, || {
            (self.tick)();
            condition().then_some(())
        });
        assert!(reached.is_some(), "no {what}:\n{}", self.log());
    }

    fn log(&self) -> String {
        fs::read_to_string(&self.log).expect("the path exists")
    }

    /// Produces a record, and waits until it is copied and committed.
    fn assert_works(&self) {
        let end = self
            .cluster
            .produce(&self.topics[0], [(None, Some("key"), "value")])[0]
            .offset
            + 1;
        self.until("commit", || {
            let commits = self.cluster.committed(&self.connect[3], &self.topics[0]);
            commits
                .first()
                .is_some_and(|it| count::exactly(it.offset, end))
        });
        assert!(self.cluster.end_offsets(&self.topics[1])[0] >= end);
    }

    /// Waits until every token issued so far has expired. The producer is idle meanwhile.
    fn outlive_tokens(&self, issuer: &Issuer) {
        let expiry = issuer.expiry.load(Relaxed);
        self.until("expiry", || now() > expiry + 1);
    }

    /// Runs `group inspect`, stops the run, and checks all output for secrets.
    fn finish(self) {
        let arguments = ["group", "inspect", "--timeout", "60s"]
            .into_iter()
            .chain(self.connect.iter().map(String::as_str));
        let arguments = Vec::from_iter(arguments);
        let inspected = thread::scope(|scope| {
            let inspect = scope.spawn(|| run_json(&arguments));
            self.until("inspection", || inspect.is_finished());
            inspect.join().expect("JSON")
        });
        assert_eq!(
            (inspected.code, &inspected.json["remaining"]),
            (0, &json!(0)),
            "{inspected:?}"
        );
        let output = format!("{}{inspected:?}", self.log());
        assert!(
            !output.contains(JWT_HEADER) && !output.contains("hunter2"),
            "{output}"
        );
        self.process.signal("TERM");
    }
}

fn oidc(cluster: &Cluster) {
    let issuer = Arc::<Issuer>::default();
    let properties = NamedTempFile::new().expect("a temporary file");
    let text = format!(
        "sasl.mechanism=OAUTHBEARER\n\
         sasl.oauthbearer.token.endpoint.url={}/token\n\
         sasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler\n\
         sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \\\n  \
         clientId='app' scope='kafka' audience='brokers' clientSecret='{CLIENT_SECRET}' extension_logicalCluster='lkc-1';\n",
        issuer.serve()
    );
    fs::write(&properties, text).expect("the file is writable");
    let run = Run::start(
        cluster,
        &["--config", properties.path().to_str().expect("UTF-8")],
        &|| (),
    );
    run.assert_works();
    run.outlive_tokens(&issuer);
    run.assert_works();

    issuer.is_down.store(true, Relaxed);
    run.outlive_tokens(&issuer);
    run.until("report of the outage", || {
        run.log().contains("the token endpoint: 503")
    });
    issuer.has_new_principal.store(true, Relaxed);
    issuer.is_down.store(false, Relaxed);
    run.assert_works();
    assert!(run.log().contains("another principal"));
    run.finish();
}

fn wrong_secret(cluster: &Cluster) {
    let endpoint = Arc::<Issuer>::default().serve();
    let command = format!(
        "group inspect -b {} -G g -Xsecurity.protocol=sasl_plaintext -Xsasl.oauthbearer.method=oidc \
         -Xsasl.oauthbearer.client.id=app -Xsasl.oauthbearer.client.secret=hunter2 -Xsasl.oauthbearer.token.endpoint.url={endpoint}",
        cluster.bootstrap()
    );
    let inspected = run_json(&Vec::from_iter(command.split(' ')));
    assert!(
        inspected.code == 1
            && inspected
                .stderr
                .contains("401 Unauthorized (invalid_client)"),
        "{inspected:?}"
    );
    let output = format!("{inspected:?}");
    assert!(
        !output.contains("hunter2") && !output.contains("Basic"),
        "{output}"
    );
}

/// Logs in with a token file that is replaced each second, as the value of `option` after `prefix`.
fn rotated_file(cluster: &Cluster, option: &str, prefix: &str) {
    let (issuer, folder) = (
        Issuer::default(),
        tempfile::tempdir().expect("a temporary folder"),
    );
    let (path, next) = (folder.path().join("token"), folder.path().join("next"));
    let rotate = || {
        if issuer.expiry.load(Relaxed) < now() + LIFETIME_SECONDS {
            fs::write(&next, issuer.token() + "\n")
                .and_then(|()| fs::rename(&next, &path))
                .expect("the folder is writable");
        }
    };
    let run = Run::start(
        cluster,
        &[option, &format!("{prefix}{}", path.display())],
        &rotate,
    );
    run.assert_works();
    run.outlive_tokens(&issuer);
    run.assert_works();
    run.finish();
}

/// An admin client renews its token only during a request.
fn idle_admin_client(cluster: &Cluster) {
    let issuer = Arc::<Issuer>::default();
    let source = Arc::clone(&issuer);
    let provider = move || {
        let (value, lifetime_ms) = (source.token(), source.expiry.load(Relaxed) as i64 * 1_000);
        async move {
            Ok::<_, String>(OauthToken {
                value,
                principal: "reader".to_owned(),
                lifetime_ms,
                extensions: Vec::new(),
            })
        }
    };
    let mut client = cluster.client();
    client
        .set("group.id", "idle")
        .set("sasl.mechanism", "OAUTHBEARER");
    let group =
        Group::open_with_tokens(&client, WAIT_TIMEOUT, OpenTransactions::LookPast, provider)
            .expect("a client");
    group.state().expect("a response");
    let idle_until = issuer.expiry.load(Relaxed) + 2 * LIFETIME_SECONDS;
    wait::until("the token to be long expired", WAIT_TIMEOUT, || {
        (now() > idle_until).then_some(())
    });
    group.state().expect("a response with a new token");
}

#[test]
#[ignore = "brokers"]
fn logins_outlast_their_tokens() {
    let cluster = &Cluster::with(OAUTH_CLUSTER_CONFIG);
    thread::scope(|scope| {
        scope.spawn(|| oidc(cluster));
        scope.spawn(|| wrong_secret(cluster));
        scope.spawn(|| rotated_file(cluster, "--oauth-token-file", ""));
        scope.spawn(|| rotated_file(cluster, "--oauth-token-command", "echo hunter2 >&2; cat "));
        scope.spawn(|| idle_admin_client(cluster));
    });
}

#[test]
#[ignore = "brokers"]
fn providers_properties_file_works_as_downloaded() {
    let cluster = Cluster::with(OAUTH_CLUSTER_CONFIG);
    let file = NamedTempFile::new().expect("a temporary file");
    let text = format!(
        "# Kafka\nbootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\n\
         sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username='admin' password='secret';\n\
         sasl.mechanism=PLAIN\nclient.dns.lookup=use_all_dns_ips\nsession.timeout.ms=45000\nacks=all\n\n\
         schema.registry.url=http://127.0.0.1:1\nbasic.auth.credentials.source=USER_INFO\nbasic.auth.user.info=key:secret\n",
        cluster.bootstrap()
    );
    fs::write(&file, text).expect("the file is writable");
    cluster.create_topic("orders", 1, &[]);
    cluster.produce("orders", [(None, Some("key"), "value")]);
    let path = file.path().to_str().expect("UTF-8");
    let run = run_json(&[
        "run",
        "--config",
        path,
        "-G",
        "g",
        "-t",
        "orders",
        "--handler",
        &exec_child::handler(exec_child::COMPLETE_ALL),
        "--until-idle",
        "1s",
    ]);
    assert_eq!((run.code, &run.json["records"]), (0, &json!(1)), "{run:?}");
    assert_eq!(
        run_json(&["group", "inspect", "--config", path, "-G", "g"]).json["remaining"],
        0
    );
}

/// Without a new token, an idle client's logins fail several times a second.
#[test]
#[ignore = "brokers"]
fn idle_catch_up_consumer_renews_its_token() {
    let cluster = Cluster::with(OAUTH_CLUSTER_CONFIG);
    let world = World::on(&cluster, 1, &[]);
    world.fill(1_000, 2);
    world.fail(|_, offset| offset % 2 == 0);
    let requests = Arc::new(Mutex::new(Vec::new()));
    let (issuer, times) = (Issuer::default(), Arc::clone(&requests));
    let provider = move || {
        times.lock().expect("not poisoned").push(now());
        let token = OauthToken {
            value: issuer.token(),
            principal: "reader".to_owned(),
            lifetime_ms: (1_000 * (now() + LIFETIME_SECONDS)) as i64,
            extensions: Vec::new(),
        };
        async { Ok::<_, String>(token) }
    };
    let member = world
        .member("only")
        .property("sasl.mechanism", "OAUTHBEARER");
    let member = member.with(|it| {
        it.oauth_token(provider)
            .defer_keys(true)
            .partition_buffer(100)
    });
    let member = member.start();
    world.until_finished(500);
    world.heal();
    world.until_finished(1_000);

    // One client asks once per 80 % of a lifetime, so three requests within a lifetime come from two clients.
    requests.lock().expect("not poisoned").clear();
    wait::until("renewals by both consumers", WAIT_TIMEOUT, || {
        let times = requests.lock().expect("not poisoned");
        let is_close = |times: &[u64]| times[2] - times[0] <= LIFETIME_SECONDS;
        times.windows(3).any(is_close).then_some(())
    });
    member.end();
}
