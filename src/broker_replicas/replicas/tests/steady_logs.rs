//! When a log takes the short path.

use super::*;

impl Fixture {
    fn steady_epoch(&self) -> Option<i32> {
        let logs = self.replicas.logs();
        logs[logs.find(key(0)).unwrap()].steady_epoch().map(|epoch| epoch.0)
    }

    /// The steady epoch after the append of a batch, and after its write.
    fn write(&mut self, value: &[u8]) -> [Option<i32>; 2] {
        self.produce(0, 0, batch(value));
        let appended = self.steady_epoch();
        self.run();
        [appended, self.steady_epoch()]
    }
}

#[test]
fn a_log_stays_steady_through_appends_and_reads_and_returns_after_an_election() {
    let mut test = Fixture::new(1);
    for epoch in 1..3 {
        test.set_leader(&[1], 1, epoch);
        assert_eq!(test.write(b"first")[0], None);
        test.write(b"after the checkpoint of the epoch");
        test.request(0, Request::Fetch(fetch_params(1)));
        assert_eq!(test.write(b"steady"), [Some(epoch); 2]);
    }
}

#[test]
fn a_roll_takes_the_general_path() {
    let mut test = Fixture::new(1);
    test.replicas.set_config(key(0), &config(&[("segment.bytes", "1048576")]).into());
    let appended = [1, 1, 600_000, 600_000].map(|bytes| test.write(&vec![0; bytes])[0]);
    assert_eq!(appended[2..], [Some(0), None]);
    assert_eq!(test.shard.written_to(".log").len(), 2);
}
