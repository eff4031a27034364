//! The `range` assignor.

use base::SortedMap;
use protocol::consumer_protocol_assignment::TopicPartition;
use protocol::{ConsumerProtocolAssignment, Str};

/// Gives each topic's subscribers consecutive ranges, in member id order.
pub(super) fn assign(
    subscriptions: &SortedMap<Str, Vec<Str>>,
    partition_count: &dyn Fn(&Str) -> usize,
) -> Vec<(Str, ConsumerProtocolAssignment)> {
    let share = |member: &Str, topic: &Str| {
        let subscribers = || subscriptions.iter().filter(|(_, topics)| topics.contains(topic));
        let rank = subscribers().take_while(|(id, _)| *id != member).count();
        let (count, members) = (partition_count(topic), subscribers().count());
        let start = |rank: usize| (rank * (count / members) + rank.min(count % members)) as i32;
        let partitions = (start(rank)..start(rank + 1)).collect();
        TopicPartition { topic: topic.clone(), partitions, ..Default::default() }
    };
    let assignments = subscriptions.iter().map(|(member, topics)| {
        let assigned_partitions = topics.iter().map(|topic| share(member, topic)).collect();
        (member.clone(), ConsumerProtocolAssignment { assigned_partitions, ..Default::default() })
    });
    assignments.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_topic_is_split_among_its_own_subscribers() {
        let members = [("a", &["x", "y"][..]), ("b", &["x"]), ("c", &["x", "y"])];
        let members =
            members.map(|(id, it)| (id.into(), it.iter().map(|it| (*it).into()).collect()));
        let assigned = assign(&members.into(), &|topic| if topic == "x" { 5 } else { 1 });
        let shares = assigned.iter().flat_map(|(_, it)| &it.assigned_partitions);
        let shares = Vec::from_iter(shares.map(|it| format!("{}{:?}", it.topic, it.partitions)));
        assert_eq!(shares, ["x[0, 1]", "y[0]", "x[2, 3]", "x[4]", "y[]"]);
        assert_eq!(
            client::decode_embedded(&client::encode_embedded(&assigned[0].1).unwrap()),
            Ok(assigned[0].1.clone())
        );
    }
}
