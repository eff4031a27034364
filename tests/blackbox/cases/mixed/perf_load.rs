//! `kafka-producer-perf-test` for as long as a roll takes. Its records are the numbers from 0 on.

use blackbox::{MixedCluster, Running, await_that};

const TOPIC: &str = "perf";
const PARTITIONS: i32 = 6;
const RECORDS_PER_SECOND: u64 = 1_000;
const SECONDS_MAX: u64 = 3_600;

pub(super) struct PerfLoad(Running);

impl PerfLoad {
    pub(super) fn start(cluster: &mut MixedCluster) -> Self {
        cluster.node(1).client().create_replicated_topic(TOPIC, PARTITIONS, 3, &[]);
        let mut process = Running::start(&mut cluster.node(1).kafka_command(&format!(
            "producer-perf-test --topic {TOPIC} --num-records {} --payload-monotonic \
             --throughput {RECORDS_PER_SECOND} --command-property acks=all batch.size=1024",
            RECORDS_PER_SECOND * SECONDS_MAX
        )));
        process.wait_for("records sent");
        Self(process)
    }

    /// Ends the load once every partition has a further record. Returns the number of records that
    /// are stored once and in order.
    pub(super) fn finish(mut self, cluster: &mut MixedCluster) -> usize {
        let client = cluster.node(1).client();
        let read = |partition| {
            let values = client.read_values(TOPIC, partition);
            Vec::from_iter(values.iter().map(|it| it.parse::<usize>().expect("a number")))
        };
        let latest = (0..PARTITIONS).flat_map(read).max().expect("a record");
        // A delayed record differs from a lost one only while the producer is still running.
        await_that("the perf test continues on every partition", || {
            assert!(!self.0.has_exited(), "the perf test ended before the roll");
            (0..PARTITIONS).all(|partition| read(partition).last() > Some(&latest))
        });
        self.0.stop();
        let partitions = Vec::from_iter((0..PARTITIONS).map(read));
        assert!(partitions.iter().all(|it| it.is_sorted()), "a partition is out of order");
        let mut numbers = partitions.concat();
        numbers.retain(|number| *number <= latest);
        numbers.sort_unstable();
        let wrong = numbers.iter().enumerate().find(|(expected, found)| expected != *found);
        assert_eq!(wrong, None, "a record is lost or duplicated");
        assert_eq!(numbers.len(), latest + 1);
        numbers.len()
    }
}
