// The JSON API and the types of its resources.

/**
 * @template T
 * @typedef {object} List
 * @property {number} total How many exist; `items` may have fewer.
 * @property {T[]} items
 */

/**
 * @typedef {object} Thread
 * @property {string} name
 * @property {number} shard
 * @property {"data" | "quorum"} role
 * @property {number | null} utilisation From 0 to 1.
 * @property {number} stalls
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
 * @property {{path: string, online: boolean, full: boolean}[]} log_dirs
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
 */

/**
 * @typedef {object} Quorum
 * @property {string} state This node's role.
 * @property {number | null} leader
 * @property {number} epoch
 * @property {number | null} high_watermark
 * @property {number[]} voters
 * @property {{id: number, lag: number | null, last_fetch_ms: number | null}[]} progress
 *   Empty unless this node leads.
 */

/**
 * @typedef {object} Cluster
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
 * @property {Record<string, number>} errors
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
 * @property {string | null} error
 */

/**
 * @typedef {object} Topic
 * @property {string} name
 * @property {number} partitions
 * @property {number} replication_factor
 * @property {number} offline_partitions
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
 * @property {number} age_ms
 * @property {number} timeout_ms
 * @property {number} partitions
 */

/**
 * @typedef {{
 *   node: NodeInfo,
 *   cluster: Cluster,
 *   history: {points: Point[]},
 *   requests: List<Api>,
 *   "slow-requests": List<SlowRequest>,
 *   topics: List<Topic>,
 *   groups: List<Group>,
 *   "share-partitions": List<SharePartition>,
 *   transactions: List<Transaction>,
 *   [topic: `topics/${string}`]: List<Partition>,
 * }} Resources
 */

const TIMEOUT_MS = 10_000;

/** A response other than 200. */
export class StatusError extends Error {
  /** @param {number} status */
  constructor(status) {
    super(`status ${status}`);
    this.status = status;
  }
}

/**
 * @template {keyof Resources} R
 * @param {R} resource
 * @param {string} [filter]
 * @returns {Promise<Resources[R]>}
 */
export async function get(resource, filter = "") {
  // Relative to the page, for reverse proxies. fetch rejects the credentials that `href` may have.
  const url = new URL(`api/v1/${resource}`, location.origin + location.pathname);
  url.searchParams.set("filter", filter);
  const response = await fetch(url, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (!response.ok) {
    throw new StatusError(response.status);
  }
  return response.json();
}
