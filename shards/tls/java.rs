//! Java system properties, as operators pass them to Kafka's start script. Messages contain no
//! values other than paths, because some are passwords.
#![allow(clippy::disallowed_methods, reason = "this never runs on a core")]

use config::Pairs;
use smart_default::SmartDefault;

/// In the order in which they reach the JVM: a later one wins.
const VARIABLES: [&str; 11] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_LOG4J_OPTS",
    DEBUG_VARIABLE,
    "KAFKA_OPTS",
    "EXTRA_ARGS",
    "_JAVA_OPTIONS",
];
/// Kafka's start script passes this variable on only if `KAFKA_DEBUG` is set.
const DEBUG_VARIABLE: &str = "JAVA_DEBUG_OPTS";
/// Java reads these itself and interprets quotes. The shell splits the others at white space.
const READ_BY_JAVA: [&str; 3] = ["JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "_JAVA_OPTIONS"];
/// An argument file may name an options file, but Java allows no deeper nesting.
const FILE_DEPTH_MAX: usize = 2;
const CHECK_REVOCATION: &str = "com.sun.net.ssl.checkRevocation";
const SECURITY_FILE: &str = "java.security.properties";

const SECURITY_PREFIXES: [&str; 8] = [
    "com.sun.net.ssl.",
    "com.sun.security.",
    "java.security.",
    "javax.net.ssl.",
    "jdk.certpath.",
    "jdk.security.",
    "jdk.tls.",
    "sun.security.",
];
/// The prefixes of the security options that take effect, or that do not affect a Kafka node.
const KNOWN: [&str; 15] = [
    CHECK_REVOCATION,
    "java.security.auth.login.config",
    "java.security.egd",
    "java.security.krb5.conf",
    SECURITY_FILE,
    "javax.net.ssl.keyStore",
    "javax.net.ssl.trustStore",
    "jdk.tls.client.SignatureSchemes",
    "jdk.tls.client.cipherSuites",
    "jdk.tls.client.maxInboundCertificateChainLength",
    "jdk.tls.maxCertificateChainLength",
    "jdk.tls.namedGroups",
    "jdk.tls.server.SignatureSchemes",
    "jdk.tls.server.cipherSuites",
    "jdk.tls.server.maxInboundCertificateChainLength",
];

/// The `-D` options of a node or a tool.
#[derive(SmartDefault, derive_more::Debug)]
#[debug("{:?}", Vec::from_iter(options.keys()))]
pub struct SystemProperties {
    options: Pairs,
    /// The file of `-Djava.security.properties`. An error matters only to a user of TLS.
    #[default(Ok(Pairs::new()))]
    security: Result<Pairs, String>,
}

impl SystemProperties {
    /// Reads every variable that reaches Kafka's JVM, and the files of options that they name.
    ///
    /// # Errors
    /// If such a file cannot be read, or Java would not start with a security option.
    pub fn from_environment() -> Result<Self, String> {
        Self::from_variables(&|name| Some(std::env::var_os(name)?.to_string_lossy().into_owned()))
    }

    /// Reads the variables through `variable` instead of the process's environment.
    ///
    /// # Errors
    /// As [`SystemProperties::from_environment`].
    pub fn from_variables(variable: &dyn Fn(&str) -> Option<String>) -> Result<Self, String> {
        let mut properties = Self::default();
        let is_debugging = variable("KAFKA_DEBUG").is_some_and(|it| !it.is_empty());
        for name in VARIABLES.into_iter().filter(|it| is_debugging || *it != DEBUG_VARIABLE) {
            let text = variable(name).unwrap_or_default();
            let words = match READ_BY_JAVA.contains(&name) {
                true => words(&text, false),
                false => text.split_whitespace().map(str::to_owned).collect(),
            };
            properties.add(words, 0).map_err(|cause| format!("{name}: {cause}"))?;
        }
        if let Some(path) = properties.path(SECURITY_FILE) {
            let entries = read_security_file(path);
            properties.security = entries.map_err(|cause| format!("-D{SECURITY_FILE}: {cause}"));
        }
        Ok(properties)
    }

    /// The names of the options that are set.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.options.keys().map(String::as_str)
    }

    /// Only the options whose names start with `prefix`.
    #[must_use]
    pub fn with_prefix(&self, prefix: &str) -> Self {
        let mut options = self.options.clone();
        options.retain(|key, _| key.starts_with(prefix));
        Self { options, ..Self::default() }
    }

    /// The value of an option, unless it is empty.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.get_even_if_empty(key).filter(|value| !value.is_empty())
    }

    /// The value of an option for which an empty value differs from none.
    pub fn get_even_if_empty(&self, key: &str) -> Option<&str> {
        self.options.get(key).map(String::as_str)
    }

    /// The path in an option that names a file, optionally as a URL or after a second `=`.
    pub fn path(&self, key: &str) -> Option<&str> {
        Some(self.get(key)?.trim_start_matches('=').trim_start_matches("file:"))
    }

    /// Whether the comma-separated list in an option has `item`; `None` if the option is not set.
    pub fn lists(&self, key: &str, item: &str) -> Option<bool> {
        Some(self.get_even_if_empty(key)?.split(',').any(|listed| listed.trim() == item))
    }

    /// Revocation is never checked, so a caller that verifies certificates must reject the option.
    ///
    /// # Errors
    /// If the option enables such checks.
    pub fn reject_revocation_checks(&self) -> Result<(), String> {
        if self.get(CHECK_REVOCATION).is_some_and(|it| it.eq_ignore_ascii_case("true")) {
            return Err(format!("-D{CHECK_REVOCATION}: certificate revocation is not supported"));
        }
        Ok(())
    }

    /// A warning for each security option that has no effect.
    pub fn warnings(&self) -> Vec<String> {
        let ignored = self.keys().filter(|it| is_among(it, &SECURITY_PREFIXES));
        let ignored = ignored.filter(|it| !is_among(it, &KNOWN));
        ignored.map(|key| format!("ignoring the JVM option -D{}", key.escape_debug())).collect()
    }

    /// The entries of the file that `-Djava.security.properties` names.
    pub(crate) fn security_properties(&self) -> Result<&Pairs, String> {
        self.security.as_ref().map_err(Clone::clone)
    }

    fn add(&mut self, options: Vec<String>, depth: usize) -> Result<(), String> {
        for option in options {
            if let Some(pair) = option.strip_prefix("-D") {
                let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
                self.options.insert(key.to_owned(), value.to_owned());
            } else if let Some(path) =
                option.strip_prefix('@').or(option.strip_prefix("-XX:VMOptionsFile="))
            {
                if depth == FILE_DEPTH_MAX {
                    return Err(format!("{path:?}: files of options are nested too deeply"));
                }
                let text = text_file::decode_lossy(&read(path)?);
                self.add(words(&text, option.starts_with('@')), depth + 1)?;
            } else if let Some(pair) = option.trim_start_matches(['"', '\'']).strip_prefix("-D")
                && is_among(pair, &SECURITY_PREFIXES)
            {
                // A list of variables in a Compose file keeps its quotes, and Java then exits.
                let key = pair.split('=').next().unwrap_or_default().escape_debug();
                return Err(format!("remove the quotes around -D{key}"));
            }
        }
        Ok(())
    }
}

/// Splits at white space outside quotes. An argument file also has comments, and in its quotes
/// escapes and continued lines.
fn words(text: &str, is_argument_file: bool) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), String::new(), None);
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match (c, quote) {
            ('"' | '\'', None) => quote = Some(c),
            _ if quote == Some(c) => quote = None,
            ('#', None) if is_argument_file => while chars.next_if(|c| *c != '\n').is_some() {},
            ('\\', Some(_)) if is_argument_file => match chars.next() {
                Some('\n' | '\r') => while chars.next_if(|c| c.is_whitespace()).is_some() {},
                escaped => word.extend(escaped),
            },
            _ if c.is_whitespace() && (quote.is_none() || (is_argument_file && c == '\n')) => {
                quote = None;
                words.push(std::mem::take(&mut word));
            }
            _ => word.push(c),
        }
    }
    words.push(word);
    words
}

fn is_among(key: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|it| key.starts_with(it))
}

fn read_security_file(path: &str) -> Result<Pairs, String> {
    let entries = config::parse_properties(&read(path)?);
    let entries = entries.map_err(|error| format!("{path:?}: {error}"))?;
    if entries.contains_key("include") {
        return Err(format!("{path:?}: include is not supported"));
    }
    Ok(entries)
}

fn read(path: &str) -> Result<Vec<u8>, String> {
    crate::file::read(path).map_err(|cause| format!("{path:?}: {cause}"))
}
