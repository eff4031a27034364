//! SASL mechanisms and sessions, without I/O.
