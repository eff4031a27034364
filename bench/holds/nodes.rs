//! The requests that nodes send to a controller. The benchmark plays a second broker.

use std::net::SocketAddr;

use admin_client::ClientAdmin;
use base::Uuid;
use client::Client;
use harness::reserve_ports;
use protocol::*;

use super::{Sweep, names};
use crate::cluster::retry;

const BROKER: i32 = 2;
const DIRECTORIES: [Uuid; 2] = [Uuid([1; 16]), Uuid([2; 16])];
const METADATA_TOPIC: &str = "__cluster_metadata";

pub(super) fn measure(sweep: &mut Sweep<'_>, controller: SocketAddr) -> Result<(), String> {
    let cluster = sweep.client.call(&DescribeClusterRequest::default())?.cluster_id;
    sweep.through(Client::connect(controller)?, |sweep| {
        broker(sweep, cluster)?;
        quorum(sweep)
    })
}

/// The broker leads a topic of `size` partitions, and loses it.
fn broker(sweep: &mut Sweep<'_>, cluster: Str) -> Result<(), String> {
    let (register, port) = (&mut BrokerRegistrationRequest::default(), reserve_ports(1)?);
    set!(register, broker_id = BROKER; cluster_id = cluster; incarnation_id = Uuid([3; 16]);
        log_dirs = DIRECTORIES.to_vec();
        listeners[it in ["PLAINTEXT"]] { name = it.into(); host = "127.0.0.1".into(); port = port; }
        features[it in sweep.client.features()?] {
            name = it.name.clone();
            min_supported_version = it.min_version; max_supported_version = it.max_version;
        }
    );
    let (epoch, all) = (sweep.measure(4, &*register)?.broker_epoch, 0..sweep.size as i32);
    let beat = &mut BrokerHeartbeatRequest::default();
    set!(beat, broker_id = BROKER; broker_epoch = epoch; current_metadata_offset = i64::MAX;);
    retry(|| (!sweep.call(1, &*beat)?.is_fenced).then_some(()).ok_or("it is fenced".to_owned()))?;
    let create = &mut CreateTopicsRequest::default();
    set!(create, topics[it in ["elsewhere"]] {
        name = it.into(); num_partitions = -1; replication_factor = -1;
        assignments[it in all.clone()] { partition_index = it; broker_ids = vec![BROKER]; }
    });
    let id = sweep.call(7, &*create)?.topics.first().ok_or("no topic")?.topic_id;
    sweep.skip()?;
    measure!(sweep, AlterPartitionRequest 2 {
        broker_id = BROKER; broker_epoch = epoch; topics[it in [id]] {
            topic_id = it;
            partitions[it in all.clone()] { partition_index = it; new_isr = vec![BROKER]; }
        }
    });
    sweep.call(1, &*beat)?;
    measure!(sweep, AssignReplicasToDirsRequest 0 {
        broker_id = BROKER; broker_epoch = epoch; directories[it in [DIRECTORIES[1]]] {
            id = it;
            topics[it in [id]] {
                topic_id = it; partitions[it in all.clone()] { partition_index = it; }
            }
        }
    });
    beat.want_fence = true;
    sweep.measure(1, &*beat)?;
    measure!(sweep, UnregisterBrokerRequest 0 { broker_id = BROKER; });
    sweep.client.call_at(
        5,
        &DeleteTopicsRequest { topic_names: vec!["elsewhere".into()], ..Default::default() },
    )?;
    Ok(())
}

/// The quorum has one partition and few features, so a refusal is the costliest outcome.
fn quorum(sweep: &mut Sweep<'_>) -> Result<(), String> {
    let (all, invalid) = (0..sweep.size as i32, Some(ErrorCode::INVALID_REQUEST));
    macro_rules! measure_refusal {
        ($($request:ident),*) => {$(
            sweep.expected_error = invalid;
            measure!(sweep, $request 0 { topics[it in [METADATA_TOPIC]] {
                topic_name = it.into(); partitions[it in all.clone()] { partition_index = it; }
            } });
        )*};
    }
    measure_refusal!(VoteRequest, BeginQuorumEpochRequest, EndQuorumEpochRequest);
    sweep.expected_error = Some(ErrorCode::FENCED_LEADER_EPOCH);
    measure!(sweep, FetchSnapshotRequest 0 { topics[it in [METADATA_TOPIC]] {
        name = it.into(); partitions[_ in all.clone()] { partition = 0; }
    } });
    sweep.expected_error = Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    measure!(sweep, DescribeQuorumRequest 0 { topics[it in [METADATA_TOPIC]] {
        topic_name = it.into(); partitions[it in all.clone()] { partition_index = it; }
    } });
    sweep.expected_error = Some(ErrorCode::INVALID_UPDATE_VERSION);
    measure!(sweep, UpdateFeaturesRequest 2 { feature_updates[it in names("feature-", sweep.size)] {
        feature = it; max_version_level = 1;
    } });
    Ok(())
}
