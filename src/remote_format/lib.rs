//! The objects of a remote segment, in the layout of the tiered storage plugin by Aiven.
