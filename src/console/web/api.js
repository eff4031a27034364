// The JSON API and the types of its resources.

/**
 * @template T
 * @typedef {object} List
 * @property {number} total How many exist; `items` may have fewer.
 * @property {number} [skip] The index of the first item.
 * @property {T[]} items
 */

/**
 * @typedef {object} Thread
 * @property {string} name
 * @property {number} shard
 * @property {"data" | "quorum"} role
 * @property {number | null} utilisation From 0 to 1.
 * @property {number} stalls
 * @property {{topic: string, partition: number, busy: number}[]} [hottest] Its busiest partitions.
 */

/**
 * @typedef {object} LogDir
 * @property {string} path
 * @property {boolean} online
 * @property {boolean} full
 * @property {number | null} write_backs_per_second
 * @property {number | null} write_back_mean_ms
 * @property {number | null} syncs_per_second
 * @property {number | null} sync_mean_ms
 * @property {number} write_bytes_per_second
 * @property {number} dirty_bytes
 * @property {number} dirty_limit_bytes
 * @property {number} blocked_logs
 * @property {number} deferred_seals
 * @property {number} compactions_running
 * @property {number} pending_removal_bytes
 */

/**
 * @typedef {object} NodeInfo
 * @property {number} node_id
 * @property {string} cluster_id
 * @property {string} version
 * @property {string[]} roles
 * @property {number} time_ms
 * @property {number} uptime_ms
 * @property {string | null} not_ready Why `/readyz` fails.
 * @property {number} connections
 * @property {number} memory_budget_bytes
 * @property {number} memory_used_bytes
 * @property {number} log_size_bytes
 * @property {LogDir[]} log_dirs
 * @property {Thread[]} threads
 */

/**
 * @typedef {object} Broker
 * @property {number} id
 * @property {"active" | "fenced" | "shutting down"} state
 * @property {string | null} rack
 * @property {string[]} endpoints
 * @property {number} leaders
 * @property {number} replicas
 * @property {number} directories The online log directories.
 * @property {number} cordoned_directories Those of them that accept no new replicas.
 * @property {boolean} in_maintenance
 * @property {string | null} demoted
 */

/**
 * @typedef {object} Directory
 * @property {string} path
 * @property {boolean} online
 * @property {boolean} full
 * @property {boolean} cordoned
 * @property {number | null} total_bytes The size of its disk.
 * @property {number | null} usable_bytes
 * @property {number | null} size_bytes The size of its logs.
 */

/**
 * @typedef {object} BrokerDetails
 * @property {number} id
 * @property {string | null} release
 * @property {Directory[]} directories Empty if it has not reported them.
 * @property {boolean} counts_traffic
 * @property {number | null} traffic_from_ms The time of its first point.
 * @property {number | null} traffic_until_ms
 */

/**
 * @typedef {Pick<Point, "time_ms" | "messages_in_per_second" | "bytes_in_per_second"
 *   | "bytes_out_per_second" | "replication_bytes_out_per_second">} Throughput
 */

/**
 * The sums over `brokers`, which has the bytes per second in and out by node id.
 * @typedef {Throughput & {
 *   produce_errors_per_second: number,
 *   brokers: Record<number, [number, number]>,
 * }} ClusterPoint
 */

/** @typedef {{items: BrokerDetails[], points: ClusterPoint[], snapshot: Snapshot}} Brokers */

/**
 * @typedef {object} Health
 * @property {"healthy" | "degraded" | "unavailable" | "unknown"} health
 * @property {string} summary
 * @property {{severity: Health["health"], summary: string, message: string}[]} problems Worst first.
 * @property {string[]} unchecked
 * @property {number[]} lagging_voters
 * @property {number} offline_partitions
 * @property {number} under_min_isr_partitions
 * @property {number} under_replicated_partitions
 */

/**
 * The progress that a command which moves replicas has last reported.
 * @typedef {object} Plan
 * @property {string} command
 * @property {string} host
 * @property {number} pid
 * @property {"running" | "stalled" | "abandoned" | "completed" | "cancelled" | "failed"} state
 * @property {string | null} reason Why it has stalled or failed.
 * @property {number} started_ms
 * @property {number} updated_ms
 * @property {number} moves The sum of the next four.
 * @property {number} completed
 * @property {number} skipped
 * @property {number} running
 * @property {number} queued
 * @property {number} copied_bytes
 * @property {number} remaining_bytes
 * @property {number | null} estimate_ms
 * @property {number} bytes_per_second The throttle.
 */

/**
 * @typedef {object} Quorum
 * @property {string} state This node's role.
 * @property {number | null} leader
 * @property {boolean} has_live_leader This node leads, or has recently heard from the leader.
 * @property {number} epoch
 * @property {number | null} high_watermark
 * @property {number[]} voters
 * @property {{id: number, lag: number | null, last_fetch_ms: number | null}[]} progress
 *   Empty unless this node leads.
 */

/**
 * @typedef {object} Balancer
 * @property {string} state
 * @property {string | null} reason Why it waits, or has no plan.
 * @property {number} queued_moves
 * @property {number} completed_moves
 */

/**
 * @typedef {object} Cluster
 * @property {Balancer | null} balancer Null unless it is on and this is the active controller.
 * @property {Plan | null} plan
 * @property {Broker[]} brokers
 * @property {Quorum | null} quorum
 * @property {number} topics
 * @property {number} partitions
 * @property {number} under_replicated_partitions
 * @property {number} offline_partitions
 */

/**
 * @typedef {object} Point
 * @property {number} time_ms
 * @property {number} messages_in_per_second
 * @property {number} bytes_in_per_second
 * @property {number} bytes_out_per_second
 * @property {number} replication_bytes_in_per_second
 * @property {number} replication_bytes_out_per_second
 * @property {number} requests_per_second
 * @property {number | null} produce_p50_ms
 * @property {number | null} produce_p99_ms
 * @property {number | null} produce_p999_ms
 */

/**
 * @typedef {object} StageSummary
 * @property {string} stage
 * @property {number} mean_ms
 * @property {number} p50_ms
 * @property {number} p99_ms
 * @property {number} max_ms
 */

/**
 * @typedef {object} Api
 * @property {string} api
 * @property {number} requests
 * @property {Record<string, number>} errors Since the start, like `requests` and `failures`.
 * @property {Record<string, number>} failures The errors that are not a normal step of a protocol.
 * @property {Record<string, number>} recent_failures
 * @property {number} requests_per_second
 * @property {StageSummary[]} stages
 */

/**
 * @typedef {object} SlowRequest
 * @property {string} api
 * @property {number} completed_ms
 * @property {number} total_ms
 * @property {{stage: string, ms: number}[]} stages
 * @property {string} client_id
 * @property {string} principal
 * @property {string} address
 * @property {string} listener
 * @property {string | null} partition
 * @property {number | null} follower
 * @property {string | null} error
 */

/**
 * @typedef {object} Topic
 * @property {string} name
 * @property {number} partitions
 * @property {number} replication_factor
 * @property {number} offline_partitions
 * @property {number} under_min_isr_partitions
 * @property {number} under_replicated_partitions
 * @property {number} size_bytes
 * @property {number | null} messages_in_per_second
 * @property {number | null} bytes_in_per_second
 * @property {number | null} bytes_out_per_second
 */

/**
 * @typedef {object} Partition
 * @property {number} partition
 * @property {number | null} leader
 * @property {number} leader_epoch
 * @property {number[]} replicas
 * @property {number[]} isr
 * @property {number | null} start_offset Like the next two, null without a replica on this node.
 * @property {number | null} high_watermark
 * @property {number | null} size_bytes
 */

/**
 * @typedef {object} Group
 * @property {string} id
 * @property {string} type
 * @property {string} state
 * @property {number} members
 * @property {string[]} topics
 * @property {number} partitions
 * @property {number | null} lag Null unless the lag of every partition is known.
 * @property {number | null} known_lag The sum over the partitions whose lag is known.
 * @property {number} partitions_with_unknown_lag
 */

/**
 * @typedef {object} SharePartition
 * @property {string} group
 * @property {string} topic
 * @property {number} partition
 * @property {number | null} progress_offset The start offset plus the finished records after it.
 * @property {number | null} lag
 */

/**
 * @typedef {object} Transaction
 * @property {string} id
 * @property {number} producer_id
 * @property {string} state
 * @property {number | null} age_ms
 * @property {number} timeout_ms
 * @property {number} partitions
 */

/**
 * @typedef {object} Snapshot
 * @property {number} time_ms When the brokers were queried.
 * @property {number | null} rate_window_ms
 * @property {{id: number, responded: boolean, error: string | null}[]} brokers
 * @property {number[]} unreachable The unfenced brokers that were queried and did not respond.
 * @property {number} offline_coordinators Partitions of internal topics without a leader.
 */

/**
 * `disk_bytes` counts all replicas. The times are null unless all its brokers report them, and reads are
 * known only within `watched_ms`.
 * @typedef {Omit<Topic, "size_bytes" | "bytes_out_per_second"> & {
 *   unreported_partitions: number,
 *   records: number | null,
 *   unstable_records: number | null,
 *   size_bytes: number | null,
 *   node_bytes_out_per_second: number | null,
 *   disk_bytes: number | null,
 *   groups: number,
 *   idle_ms: number | null,
 *   since_write_ms: number | null,
 *   since_read_ms: number | null,
 *   watched_ms: number | null,
 *   tiers?: {remote_bytes: number | null, copy_lag_bytes: number | null, causes: CopyCause[]},
 * }} ClusterTopic
 */

/**
 * @typedef {Partition & {
 *   condition: "offline" | "under_min_isr" | "under_replicated" | null,
 *   last_stable_offset: number | null,
 *   messages_in_per_second: number | null,
 *   open_producer_id: number | null,
 *   transaction: string | null,
 *   tiers?: Tiers,
 * }} ClusterPartition
 */

/** @typedef {{cause: string, partitions: number, error: string | null}} CopyCause */

/**
 * @typedef {object} Tiers
 * @property {number} local_start_offset
 * @property {number | null} remote_end_offset The offset after the last copied one.
 * @property {number | null} remote_bytes Like the rest, null if Kafka leads the partition.
 * @property {number | null} remote_segments
 * @property {number | null} copy_lag_bytes
 * @property {string | null} cause
 */

/**
 * `remaining_bytes` is that of the replica that is furthest behind.
 * @typedef {Omit<Partition, "start_offset" | "high_watermark"> & {
 *   topic: string,
 *   adding: number[],
 *   removing: number[],
 *   remaining_bytes: number | null,
 *   stall: {reason: string, message: string} | null,
 * }} Move
 */

/**
 * @typedef {"open_transaction" | "unavailable" | "out_of_range" | "rebalancing" | "no_members"
 *   | "unassigned" | "no_commit" | "transaction_ahead"} Cause
 */

/**
 * @typedef {object} Finding
 * @property {Cause} cause
 * @property {number} partitions
 * @property {number} records
 * @property {string | null} transaction
 * @property {boolean} routine The transaction has ended or is less than 5 s old.
 * @property {string} message
 */

/**
 * @typedef {Group & {
 *   assignor: string,
 *   coordinator: number,
 *   error: string | null,
 *   findings: Finding[],
 * }} ClusterGroup
 */

/**
 * @typedef {object} Member
 * @property {string} id
 * @property {string | null} instance_id
 * @property {string} client_id
 * @property {string} host
 * @property {number} partitions `assignment` may list fewer.
 * @property {{topic: string, partitions: number[]}[]} assignment
 * @property {number | null} lag
 */

/**
 * @typedef {object} GroupPartition
 * @property {string} topic
 * @property {number} partition
 * @property {{id: string, client_id: string}[]} members
 * @property {number | null} committed_offset
 * @property {number | null} last_stable_offset
 * @property {number | null} high_watermark
 * @property {number | null} lag
 * @property {Cause | null} cause
 * @property {Cause | null} second_cause
 * @property {string | null} transaction
 */

/** @typedef {Transaction & {coordinator: number, producer_epoch: number}} ClusterTransaction */

/**
 * @typedef {object} TransactionPartition
 * @property {string} topic
 * @property {number} partition
 * @property {number | null} first_offset
 * @property {number | null} last_stable_offset
 * @property {number | null} high_watermark
 * @property {number | null} held_records
 */

/**
 * @typedef {object} Config
 * @property {string} name
 * @property {string | null} value Always null if it is sensitive.
 * @property {string} source
 * @property {boolean} sensitive
 */

/**
 * @typedef {object} Payload
 * @property {"utf8" | "hex"} encoding
 * @property {string} text
 * @property {number} size_bytes
 * @property {boolean} truncated
 * @property {number} [schema_id]
 */

/**
 * @typedef {object} TopicRecord
 * @property {number} offset
 * @property {number} timestamp_ms
 * @property {Payload | null} key
 * @property {Payload | null} value
 * @property {List<{key: Payload, value: Payload | null}>} headers
 * @property {boolean} aborted
 * @property {number | null} open_producer_id The producer of its transaction, if that is open.
 * @property {{last_offset: number, reason: string} | null} unreadable Set in a placeholder for
 *   the rest of a batch.
 */

/**
 * @typedef {object} RecordPage
 * @property {number} partitions
 * @property {number} start_offset
 * @property {number} last_stable_offset
 * @property {number} high_watermark
 * @property {number} offset
 * @property {number} next_offset
 * @property {TopicRecord[]} items
 */

/**
 * `unstable` means at or above the last stable offset.
 * @typedef {TopicRecord & {partition: number, unstable: boolean}} FoundRecord
 */

/**
 * @typedef {object} SearchPage
 * @property {FoundRecord[]} items
 * @property {string | null} cursor Continues the search. Null once it is complete.
 * @property {number} searched_offsets In this step, like the next three.
 * @property {number} fetched_bytes
 * @property {number} omitted_records Left out in favour of newer ones.
 * @property {number} deleted_offsets Deleted before the search reached them.
 * @property {number} remaining_offsets
 * @property {number} pending_partitions Unfinished, and not among the failures.
 * @property {number} partitions_past_end Left after a long run of records beyond the end time.
 * @property {{partitions: number[], reason: string}[]} failures
 */

/**
 * @template T
 * @typedef {List<T> & {snapshot: Snapshot}} ClusterList
 */

/**
 * @typedef {"requests" | "in_bytes" | "out_bytes" | "batches" | "records" | "new_connections"
 *   | "new_producer_ids" | "errors" | "cross_rack_bytes" | "unknown_rack_bytes"} ClientCounter
 */

/**
 * A name is null unless `by` selects it, and in the sum of the clients that a broker has evicted.
 * @typedef {object} ClientFacts
 * @property {string | null} principal
 * @property {string | null} client_id With `*` for each number, if there are several ids.
 * @property {string | null} host
 * @property {string | null} example_id The id of one of the busiest connections.
 * @property {string[]} software
 * @property {number[]} brokers
 * @property {Record<string, number>} apis
 * @property {Record<string, number>} error_codes
 * @property {number | null} records_per_batch
 * @property {number} throttled_ms
 */

/** @typedef {ClientFacts & Record<ClientCounter | `${ClientCounter}_per_second`, number>} Client */

/**
 * @typedef {List<Client> & {
 *   window_ms: number, brokers: {id: number, error: string | null}[],
 * }} Clients
 */

/**
 * One client's use of one topic. The figures are null for what it has not done.
 * @typedef {Record<"topic" | "client_id" | "principal" | "host", string> & Record<
 *   "since_write_ms" | "in_bytes_per_second" | "since_read_ms" | "out_bytes_per_second",
 *   number | null
 * >} TopicClient
 */

/**
 * @typedef {Record<
 *   "principal" | "permission" | "operation" | "resource" | "name" | "pattern" | "host", string
 * >} Acl
 */

/**
 * A name is `<default>` for the default of its kind, and null if the quota's entity lacks the kind.
 * @typedef {Record<"user" | "client_id" | "ip", string | null> & {
 *   quota: string, value: number,
 * }} Quota
 */

/** @typedef {{name: string, rules: string, topics: number, error: string | null}} Policy */

/**
 * A period in which one cause has delayed clients.
 * @typedef {object} Spike
 * @property {number} start_time_ms
 * @property {number} length_ms
 * @property {number | null} delay_ms The longest delay, if a node could measure it.
 * @property {string} cause
 * @property {number} node
 * @property {string | null} client_id
 * @property {string} explanation
 */

/** @typedef {{node: number, gap: string, complete_since_time_ms: number | null}} RecordingGap */

/**
 * A response with status 404.
 * @typedef {object} Missing
 * @property {Snapshot} snapshot
 * @property {number | null} [coordinator] The node that would have this group or transactional id.
 *   -1 if that partition has no leader, and null if the internal topic does not exist.
 */

/**
 * @template T
 * @typedef {Missing | (T & {snapshot: Snapshot})} Detail
 */

/** @typedef {Record<string, string>} Query */

/**
 * @typedef {{
 *   node: NodeInfo,
 *   cluster: Cluster,
 *   history: {points: Point[]},
 *   requests: List<Api> & {window_ms: number},
 *   "slow-requests": List<SlowRequest>,
 *   topics: List<Topic>,
 *   groups: List<Group>,
 *   "share-partitions": List<SharePartition>,
 *   transactions: List<Transaction>,
 *   clients: Clients,
 *   "cluster/health": Health,
 *   "cluster/brokers": Brokers,
 *   "cluster/topics": ClusterList<ClusterTopic>,
 *   "cluster/moves": ClusterList<Move>,
 *   "cluster/groups": ClusterList<ClusterGroup>,
 *   "cluster/transactions": ClusterList<ClusterTransaction>,
 *   "cluster/topic": Detail<{
 *     topic: ClusterTopic, partitions: List<ClusterPartition>, groups: List<ClusterGroup>,
 *   }>,
 *   "cluster/group": Detail<{
 *     group: ClusterGroup, members: List<Member>, partitions: List<GroupPartition>,
 *   }>,
 *   "cluster/transaction": Detail<{
 *     transaction: ClusterTransaction,
 *     partitions: List<TransactionPartition>,
 *     groups: List<ClusterGroup>,
 *   }>,
 *   "cluster/configs": {broker: number, items: Config[]},
 *   "cluster/broker-configs": {broker: number, items: Config[]},
 *   "cluster/topic-clients": List<TopicClient> & {incomplete: boolean, brokers: Clients["brokers"]},
 *   "cluster/acls": ClusterList<Acl>,
 *   "cluster/users": ClusterList<{user: string, mechanism: string, iterations: number}>,
 *   "cluster/quotas": ClusterList<Quota>,
 *   "cluster/policies": ClusterList<Policy>,
 *   "cluster/records": RecordPage,
 *   "cluster/search": SearchPage,
 *   "cluster/spikes": List<Spike> & {gaps: RecordingGap[]},
 *   [topic: `topics/${string}`]: List<Partition>,
 * }} Resources
 */

const TIMEOUT_MS = 10_000;

/** The last snapshot that any response had. */
export let latestSnapshot = /** @type {Snapshot | null} */ (null);

/** A response without a resource. */
export class StatusError extends Error {
  /**
   * @param {number} status
   * @param {string} reason
   */
  constructor(status, reason) {
    super(reason || `status ${status}`);
    this.status = status;
  }
}

/**
 * @template {keyof Resources} R
 * @param {R} resource
 * @param {Query} [query]
 * @param {number} [timeoutMs]
 * @returns {Promise<Resources[R]>}
 */
export async function get(resource, query = {}, timeoutMs = TIMEOUT_MS) {
  // Relative to the page, for reverse proxies. fetch rejects the credentials that `href` may have.
  const url = new URL(`api/v1/${resource}`, location.origin + location.pathname);
  url.search = `${new URLSearchParams(query)}`;
  const response = await fetch(url, { signal: AbortSignal.timeout(timeoutMs) });
  const type = response.headers.get("content-type") ?? "";
  if (!response.ok && !(response.status === 404 && type === "application/json")) {
    const reason = type.startsWith("text/plain") ? await response.text() : "";
    throw new StatusError(response.status, reason.trim());
  }
  const body = await response.json();
  latestSnapshot = body.snapshot ?? latestSnapshot;
  return body;
}
