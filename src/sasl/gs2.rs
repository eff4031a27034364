//! The header and name escaping that SCRAM and OAUTHBEARER share (RFC 5801, section 4).

/// Splits a first message into its authorization id and the rest. As in Kafka, there is no channel
/// binding.
pub(crate) fn split_header(message: &str) -> Option<(Option<String>, &str)> {
    match message.strip_prefix("n,")?.split_once(',')? {
        ("", rest) => Some((None, rest)),
        (id, rest) => Some((Some(unescape(id.strip_prefix("a=")?)?), rest)),
    }
}

pub(crate) fn escape(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

pub(crate) fn unescape(text: &str) -> Option<String> {
    let name = text.replace("=2C", ",").replace("=3D", "=");
    (!name.is_empty() && escape(&name) == text).then_some(name)
}
