//! Configs of the group and share coordinators, and of single groups.
