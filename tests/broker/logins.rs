//! Each kind of password reaches a real broker, from the consumer and from the producer. rdkafka's `config_map` replaces
//! them with a placeholder, so a copy of the properties can lose them.

use std::fs;
use std::process::Command;

use keyway_tests::cluster::{TlsCluster, USER};
use keyway_tests::command::keyway;
use keyway_tests::world::World;

use crate::tls::run_to_exit;

const RECORDS: usize = 10;

#[test]
fn passwords_work_with_client_certificates() {
    let TlsCluster { cluster, authority } = &TlsCluster::mutual();
    let [_, _, (_, user), (_, password)] = USER;
    cluster.set_scram_256_password(user, password);
    let world = World::on(cluster, 1, &[]);
    world.fill(RECORDS, 1);
    let outputs = cluster.unique("outputs");
    cluster.create_topic(&outputs, 1, &[]);

    let folder = tempfile::tempdir().expect("a temporary folder");
    let write = |name, text: &str| fs::write(folder.path().join(name), text).expect("written");
    let [certificate, key] = authority.issue(&["client"]);
    write("ca.pem", authority.pem());
    write("client.pem", &certificate);
    write("plain.key", &key);
    for arguments in [
        "pkcs8 -topk8 -in plain.key -out encrypted.key -passout pass:of-the-key",
        "pkcs12 -export -in client.pem -inkey plain.key -out client.p12 -passout pass:of-the-store",
    ] {
        let mut openssl = Command::new("openssl");
        let status = openssl
            .args(arguments.split(' '))
            .current_dir(&folder)
            .status();
        assert!(status.expect("openssl is installed").success());
    }

    let run = |group: &str, login: &str| {
        let common = "security.protocol=SASL_SSL\nssl.ca.location=ca.pem";
        write("client.properties", &format!("{common}\n{login}\n"));
        let mut command = Command::new(keyway());
        command.args([
            "--json",
            "run",
            "--config",
            "client.properties",
            "--records",
            &RECORDS.to_string(),
        ]);
        command.args(["--brokers", cluster.bootstrap(), "--group", group]);
        command.args(["--topic", &world.topic, "--output", &outputs]);
        run_to_exit(command.current_dir(&folder))
    };
    let scram = format!("sasl.username={user}\nsasl.password={password}\nsasl.mechanism=SCRAM-SHA");
    let jaas = "sasl.mechanism=PLAIN\nsasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
                required username=\"admin\" password=\"secret\";";
    let pem = "ssl.certificate.location=client.pem\nssl.key.location";
    let logins = [
        format!("{jaas}\n{pem}=plain.key"),
        format!("{scram}-256\n{pem}=encrypted.key\nssl.key.password=of-the-key"),
        format!(
            "{scram}-512\nssl.keystore.location=client.p12\nssl.keystore.password=of-the-store"
        ),
    ];
    for (index, login) in logins.iter().enumerate() {
        let (code, json, stderr) = run(&format!("{}-{index}", world.group), login);
        assert_eq!(code, Some(0), "{login}: {json} {stderr}");
        assert_eq!(
            cluster.read(&outputs).len(),
            RECORDS * (index + 1),
            "{login}"
        );
    }
}
