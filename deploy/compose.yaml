# Three nodes on one machine: docker compose -f deploy/compose.yaml up --build --wait
# Clients on the host use 127.0.0.1:19092, and other containers corelane-1:9092.
# Each node runs a shard on every CPU. On a large host, add a limit such as `cpus: 4` to x-node.
name: corelane

x-node: &node
  image: corelane:0.6.0-dev
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 2m
  read_only: true
  cap_drop: [ALL]
  security_opt:
    - no-new-privileges:true
    # Allows io_uring. Without it, nodes fall back to epoll.
    - seccomp=./seccomp.json
  ulimits:
    nofile: 100000
  healthcheck:
    test: [CMD, curl, --fail, --silent, "http://127.0.0.1:9404/readyz"]
    interval: 5s
    start_period: 2m

x-settings: &settings
  # For a cluster of your own, generate an id with `corelane random-uuid`.
  CLUSTER_ID: Y29yZWxhbmUtY29tcG9zZQ
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@corelane-1:9093,2@corelane-2:9093,3@corelane-3:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,HOST:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_LOG_DIRS: /var/lib/kafka/data
  KAFKA_DEFAULT_REPLICATION_FACTOR: "3"
  KAFKA_MIN_INSYNC_REPLICAS: "2"
  KAFKA_CORELANE_ADMIN_LISTENER: ":9404"

services:
  corelane-1:
    <<: *node
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    hostname: corelane-1
    ports: ["127.0.0.1:19092:19092", "127.0.0.1:19404:9404"]
    volumes: ["data-1:/var/lib/kafka/data"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: "1"
      KAFKA_LISTENERS: INTERNAL://:9092,CONTROLLER://:9093,HOST://:19092
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://corelane-1:9092,CONTROLLER://corelane-1:9093,HOST://127.0.0.1:19092

  corelane-2:
    <<: *node
    hostname: corelane-2
    ports: ["127.0.0.1:29092:29092", "127.0.0.1:29404:9404"]
    volumes: ["data-2:/var/lib/kafka/data"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: "2"
      KAFKA_LISTENERS: INTERNAL://:9092,CONTROLLER://:9093,HOST://:29092
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://corelane-2:9092,CONTROLLER://corelane-2:9093,HOST://127.0.0.1:29092

  corelane-3:
    <<: *node
    hostname: corelane-3
    ports: ["127.0.0.1:39092:39092", "127.0.0.1:39404:9404"]
    volumes: ["data-3:/var/lib/kafka/data"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: "3"
      KAFKA_LISTENERS: INTERNAL://:9092,CONTROLLER://:9093,HOST://:39092
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://corelane-3:9092,CONTROLLER://corelane-3:9093,HOST://127.0.0.1:39092

volumes:
  data-1:
  data-2:
  data-3:
