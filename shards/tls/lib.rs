//! TLS with Kafka's `ssl.*` settings.
