//! Keys, certificates and stores, made with OpenSSL and keytool as operators make them.

use std::fs;
use std::process::Command;

use tempfile::TempDir;

use crate::process::{Finished, Running};

/// The password of every store.
pub const STORE_PASSWORD: &str = "store-s3cret";

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

/// A directory with a certificate authority, `ca.crt`.
#[derive(Debug)]
pub struct Certificates(TempDir);

impl Certificates {
    /// Creates the authority.
    pub fn generate() -> Self {
        let this = Self(TempDir::with_prefix("certificates-").expect("a temporary directory"));
        this.add_authority("ca");
        this
    }

    /// Writes the self-signed `NAME.crt` and `NAME.key`.
    pub fn add_authority(&self, name: &str) {
        self.openssl(&format!(
            "req -x509 {NEW_KEY} -subj /CN={name} -keyout {name}.key -out {name}.crt"
        ));
    }

    /// Writes `NAME.key`, `NAME.crt` and `NAME.p12` for `CN=NAME,O=Test`, valid for the loopback
    /// address.
    pub fn issue(&self, name: &str, authority: &str) {
        self.write("names.cnf", "subjectAltName=DNS:localhost,IP:127.0.0.1");
        self.issue_with(name, authority, "-extfile names.cnf");
    }

    /// Issues a certificate with these options of `openssl x509`. Without extensions, OpenSSL
    /// before 3.2 writes a version 1 certificate.
    pub fn issue_with(&self, name: &str, authority: &str, options: &str) {
        self.openssl(&format!("req {NEW_KEY} -subj /O=Test/CN={name} -keyout {name}.key -out csr"));
        self.openssl(&format!(
            "x509 -req -in csr -CA {authority}.crt -CAkey {authority}.key -CAcreateserial \
             -out {name}.crt {options}"
        ));
        self.openssl(&format!(
            "pkcs12 -export -in {name}.crt -inkey {name}.key -certfile {authority}.crt \
             -out {name}.p12 -passout pass:{STORE_PASSWORD}"
        ));
    }

    /// Kafka properties that present `NAME.p12` and trust `ca.crt`.
    pub fn properties(&self, name: &str) -> String {
        format!(
            "ssl.keystore.type=PKCS12\nssl.keystore.location={}.p12\n\
             ssl.keystore.password={STORE_PASSWORD}\n\
             ssl.truststore.type=PEM\nssl.truststore.location={}\n",
            self.path(name),
            self.path("ca.crt"),
        )
    }

    /// Whether a new connection to this local port is shown `NAME.crt`.
    pub fn is_served(&self, name: &str, port: u16) -> bool {
        let shown = self.run("openssl", &format!("s_client -connect 127.0.0.1:{port}"));
        shown.stdout.contains(&self.read(&format!("{name}.crt")))
    }

    /// Runs OpenSSL in the directory.
    pub fn openssl(&self, line: &str) {
        self.run("openssl", line).ok();
    }

    /// Runs keytool in the directory.
    pub fn keytool(&self, line: &str) {
        let common = "-noprompt -J-XX:TieredStopAtLevel=1 -storepass";
        self.run("keytool", &format!("{line} {common} {STORE_PASSWORD}")).ok();
    }

    /// The absolute path of a file.
    pub fn path(&self, file: &str) -> String {
        self.0.path().join(file).display().to_string()
    }

    /// The content of a text file.
    pub fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).expect("a text file")
    }

    /// Writes a file and returns its path.
    pub fn write(&self, file: &str, text: &str) -> String {
        fs::write(self.path(file), text).expect("a writable directory");
        self.path(file)
    }

    fn run(&self, program: &str, line: &str) -> Finished {
        let mut command = Command::new(program);
        Running::start(command.args(line.split_whitespace()).current_dir(&self.0)).finish()
    }
}
