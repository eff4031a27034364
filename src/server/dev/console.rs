//! The admin listeners of `corelane dev`.

use config::{BrokerConfig, Pairs};
use httpd::Reservation;

use crate::cli::{DEV_PORT, DevOptions};

const KEY: &str = "corelane.admin.listener";
const RECORDS_KEY: &str = "corelane.admin.records.enable";
/// The JMX exporter's usual port.
const FIRST_PORT: u16 = 9404;

/// Reserves the chosen ports until it is dropped.
pub(super) struct AdminPorts {
    /// The first node's port if that is free, or 0.
    preferred: u16,
    reservations: Vec<Reservation>,
}

impl AdminPorts {
    /// With non-default client ports, another listener may need 9404, so ephemeral ports are used.
    pub(super) fn new(options: &DevOptions) -> Self {
        let moves_listeners = options.settings.iter().any(|it| it.trim().starts_with("listeners"));
        let preferred = if options.port == DEV_PORT && !moves_listeners { FIRST_PORT } else { 0 };
        Self { preferred, reservations: Vec::new() }
    }

    /// Sets the listener of the node at `index` in its `pairs`, which include those of `--set`. The
    /// default listener must never prevent startup: it moves to a free port, or stays off.
    pub(super) fn assign(&mut self, index: u16, pairs: &mut Pairs) -> Result<(), String> {
        pairs.entry(RECORDS_KEY.to_owned()).or_insert_with(|| "true".to_owned());
        if let Some(first) = pairs.get_mut(KEY) {
            *first = shifted(first, index)?;
            return Ok(());
        }
        let preferred = if self.preferred == 0 { 0 } else { self.preferred + index };
        if let Ok(reservation) = Reservation::new(preferred).or_else(|_| Reservation::new(0)) {
            pairs.insert(KEY.to_owned(), reservation.address().to_string());
            self.reservations.push(reservation);
        }
        Ok(())
    }
}

/// The address of a node's console, if it has one with a known port.
pub(super) fn url(config: &BrokerConfig) -> Result<Option<String>, String> {
    let settings = console::Settings::read(config)?.filter(|it| it.address.port != 0);
    Ok(settings.map(|it| it.url(it.address.port)))
}

/// A listener from `--set` is that of the first node. The others take the next ports.
fn shifted(listener: &str, index: u16) -> Result<String, String> {
    let (host, port) = listener.rsplit_once(':').unwrap_or_default();
    match port.parse::<u16>() {
        Ok(port @ 1..) => match port.checked_add(index) {
            Some(port) => Ok(format!("{host}:{port}")),
            None => Err(format!("--set {KEY}: port {port} is too high: each node needs one")),
        },
        _ => Ok(listener.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_browsing_is_on_unless_overridden() {
        for (set, expected) in [(None, "true"), (Some("false"), "false")] {
            let mut pairs = Pairs::from_iter(set.map(|it| (RECORDS_KEY.to_owned(), it.to_owned())));
            AdminPorts { preferred: 0, reservations: vec![] }.assign(0, &mut pairs).unwrap();
            assert_eq!(pairs[RECORDS_KEY], expected);
        }
    }

    #[test]
    fn an_occupied_port_is_replaced_by_a_free_one() {
        let occupant = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let preferred = occupant.local_addr().unwrap().port();
        let (mut ports, mut pairs) = (AdminPorts { preferred, reservations: vec![] }, Pairs::new());
        ports.assign(0, &mut pairs).unwrap();
        assert!(pairs[KEY].starts_with("127.0.0.1:"));
        std::net::TcpListener::bind(&pairs[KEY]).expect("the node can listen there");
    }

    #[test]
    fn further_nodes_take_the_next_ports() {
        for (first, third) in [("[::1]:80", "[::1]:82"), (":0", ":0"), ("", ""), ("bad", "bad")] {
            assert_eq!(shifted(first, 2).unwrap(), third);
        }
        assert!(shifted(":65535", 1).unwrap_err().contains("too high"));
    }
}
