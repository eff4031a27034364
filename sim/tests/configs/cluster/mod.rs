//! Configs of the quorum, the controller, replication, transactions and quotas.
