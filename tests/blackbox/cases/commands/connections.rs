//! Profiles, config providers and the encodings of files, on the secured cluster.

use std::fs::{self, File};
use std::process::{Command, Stdio};

use blackbox::{Finished, Running, await_that, corelane, target};

use super::fixture::{Fixture, client_properties, rows};

const PROVIDERS: &str = "config.providers=env,file,dir
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider
config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
";

/// Saves a text as editors on Windows do, in UTF-8 and in UTF-16.
const ENCODINGS: [fn(&str) -> Vec<u8>; 2] = [
    |text| marked(text).into_bytes(),
    |text| marked(text).encode_utf16().flat_map(u16::to_le_bytes).collect(),
];

fn marked(text: &str) -> String {
    format!("\u{feff}{}", text.replace('\n', "\r\n"))
}

#[test]
fn profiles_providers_and_encodings_work_with_tls_and_sasl() {
    let fixture = Fixture::secured(target());
    files_and_providers(&fixture);
    profiles(&fixture);
}

pub(super) fn files_and_providers(it: &Fixture) {
    it.ok("topic create notes");
    for encode in ENCODINGS {
        let save = |name: &str, text: &str| {
            fs::write(it.files.path(name), encode(text)).expect("writes");
            it.files.path(name)
        };
        let with_input = |line: &str, path: &str| {
            let mut command = it.command(line);
            let output =
                command.stdin(File::open(path).expect("opens")).stdout(Stdio::null()).output();
            let output = output.expect("the command starts");
            assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
        };
        let (password, secrets) = (save("password", "pä55\n"), save("secrets", "carol=pä55\n"));
        with_input("user create carol --replace", &password);
        with_input("produce notes -K :", &save("records", "k:ä\nk:b"));
        let authority = save("saved.crt", &it.files.read("ca.crt"));
        let directory = password.strip_suffix("/password").expect("it is the file's name");
        let login = |password: &str| {
            let text = client_properties(&it.files, "carol", password) + PROVIDERS;
            let file = save("carol", &text.replace(&it.files.path("ca.crt"), &authority));
            let mut command = it.command(&format!("topic list --command-config {file}"));
            Running::start(command.env("PASSWORD", "pä55")).finish()
        };
        let (file, dir) =
            (format!("${{file:{secrets}:carol}}"), format!("${{dir:{directory}:password}}"));
        for password in ["pä55", "${env:PASSWORD}", &file, &dir] {
            assert_eq!(login(password).ok().stderr, "");
        }
        login("${env:MISSING}").fails().says("the variable MISSING is not set");
    }
    it.ok("consume notes -e --fields key,value").prints("k\tä\nk\tb\nk\tä\nk\tb");
    // Without a byte order mark, the password is sent as Java reads it, and a warning says so.
    let unmarked = it.files.write("carol", &client_properties(&it.files, "carol", "pä55"));
    let list = format!("topic list --command-config {unmarked}");
    it.run(&list, "").fails().says("authentication failed").says("looks like UTF-8");
    it.run("user create carol --replace", "p\u{c3}\u{a4}55\n").ok();
    await_that("the brokers have the password", || it.run(&list, "").status.success());
    it.run("user create carol --replace", "p\0w\0\n\0").fails().says("UTF-16");
    it.run("user create carol --replace", "pä55 \n").ok().says("ends with a space");
    await_that("the login fails", || it.run(&list, "").stderr.contains("authentication failed"));
    it.run("user create carol -m SCRAM-SHA-512", "unused\n")
        .ok()
        .says("no listener enables SCRAM-SHA-512")
        .says("pass --mechanism SCRAM-SHA-256");
}

pub(super) fn profiles(it: &Fixture) {
    let run = |line: &str| -> Finished {
        let mut command = Command::new(corelane());
        command.args(line.split(' ')).env("XDG_CONFIG_HOME", it.files.path("config"));
        Running::start(&mut command).finish()
    };
    let addresses = it.rows("cluster status", "brokers", "{address}").join(", ");
    let properties = client_properties(&it.files, "admin", "s3cret");
    let file = it.files.write("whole", &format!("bootstrap.servers={addresses}\n{properties}"));
    assert_eq!(run(&format!("topic list --command-config {file}")).ok().says("notes").stderr, "");

    run(&format!("profile create prod --command-config {file}")).ok();
    run(&format!("profile create prod --command-config {file}")).fails().says("--replace");
    run("profile create empty").fails().says("--bootstrap-server");
    run("topic list --profile test").fails().says("does not exist");
    run("topic list --profile prod").ok().says("notes");
    run("check --profile prod --wait 40").ok();
    run("bench --profile prod --warmup 0 --duration 0.05 --partitions 1").ok();
    let listed = run("profile use prod --json").ok();
    assert_eq!(
        rows(&listed, "profiles", "{profile} {selected} {protocol}"),
        ["prod true SASL_SSL"]
    );
    assert!(!listed.stdout.contains("s3cret"));
    run("topic list").ok().says("notes");
    // The selected profile's credentials do not go to another address.
    let first = addresses.split(',').next().expect("there is a broker");
    run(&format!("topic list -b {first}")).fails().says("security.protocol");
    run("profile delete prod").fails().says("--yes");
    run("profile delete prod --yes").ok();
    run("check --wait 0").fails().says("no broker is named");
}
