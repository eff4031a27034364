//! Divides the host's physical cores between the node and the client.

use std::iter::successors;

/// One core in this many is never the node's.
const CLIENT_DIVISOR: usize = 4;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Allotment {
    /// The number of the node's physical cores.
    pub(super) cores: usize,
    /// All CPUs of those cores.
    pub(super) node: Vec<usize>,
    /// A CPU of another core for each thread of the client. If empty, it shares the node's.
    pub(super) client: Vec<usize>,
}

/// Takes the CPUs of each physical core. The node's cores double until only the client's are left.
/// If that gives no two sizes to compare, the node finally gets the whole host.
pub(super) fn allotments(host: &[Vec<usize>]) -> Vec<Allotment> {
    let most = match host.len() {
        all @ ..=2 => all,
        all => all - all.div_ceil(CLIENT_DIVISOR),
    };
    let allot = |cores| {
        let (node, rest) = host.split_at(cores);
        let client = rest.iter().rev().take(cores).map(|cpus| cpus[0]).collect();
        Allotment { cores, node: node.concat(), client }
    };
    successors(Some(1), |cores| (*cores < most).then(|| most.min(2 * cores))).map(allot).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cores_double_and_the_client_gets_no_sibling_of_them() {
        for (count, expected) in [
            (1, &[(1, 0)][..]),
            (2, &[(1, 1), (2, 0)]),
            (3, &[(1, 1), (2, 1)]),
            (8, &[(1, 1), (2, 2), (4, 4), (6, 2)]),
            (64, &[(1, 1), (2, 2), (4, 4), (8, 8), (16, 16), (32, 32), (48, 16)]),
        ] {
            let all = allotments(&Vec::from_iter((0..count).map(|it| vec![it, it + count])));
            assert_eq!(Vec::from_iter(all.iter().map(|it| (it.cores, it.client.len()))), expected);
            for Allotment { cores, node, client } in all {
                assert_eq!(node.len(), 2 * cores);
                assert!(node.iter().all(|cpu| client.iter().all(|it| it % count != cpu % count)));
            }
        }
    }
}
