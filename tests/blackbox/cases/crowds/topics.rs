//! Topics are created, used at once, deleted under a waiting consumer, and created again.

use admin_client::requests;
use base::Random;
use blackbox::wire::recent_timestamp;
use protocol::ErrorCode;
use records::Compression;

use super::clients::{Observer, Stopped, batches};
use super::readers::{fetch, timed_batch};
use super::{draw, in_parallel, pause};

pub(super) fn run(observer: &Observer, random: &mut Random) -> Result<(), Stopped> {
    in_parallel(draw(random, 3..=5), random, |number, random| {
        let topic = observer.name(&format!("passing-{number}"));
        (0..draw(random, 2..=3)).try_for_each(|_| live_once(observer, random, &topic))
    })
}

fn live_once(observer: &Observer, random: &mut Random, topic: &str) -> Result<(), Stopped> {
    let (mut client, mut consumer) = (observer.connect(1)?, observer.connect(1)?);
    let partitions = draw(random, 1..=6);
    let partition = draw(random, 0..=partitions - 1);
    client.insist(7, &requests::create_topic(requests::new_topic(topic, partitions, 1, &[])))?;
    client.insist(12, &requests::metadata(topic))?;
    let batch = timed_batch(recent_timestamp(), 1, Compression::None);
    client.insist(12, &requests::produce(topic, partition, -1, batch.bytes().clone()))?;
    let fetched = consumer.insist(12, &fetch(topic, [(partition, 0)], 1 << 20, 500))?;
    let result = &fetched.responses[0].partitions[0];
    let is_alone = result.high_watermark == 1 && batches(result).count() == 1;
    observer.check("Fetch", is_alone, "a wrong number of records");
    let poll = consumer.send(12, &[fetch(topic, [(partition, 1)], 1 << 20, 500)])?;
    pause(random, 300);
    client.delete_topic(topic)?;
    consumer.receive(poll)?;
    observer.until("a deletion", || {
        let code = client.call(12, &requests::metadata(topic))?.topics[0].error_code;
        Ok((code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION).then_some(()))
    })
}
