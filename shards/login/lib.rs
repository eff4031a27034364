//! Builds SASL mechanisms from the configuration, and runs their blocking parts.
