"""The applications of the mirroring campaign. A value is `TOPIC PARTITION LABEL NUMBER`.

Usage:
  mirrored.py ADDRESS write LABEL       prints the committed values, and aborts others
  mirrored.py ADDRESS abandon           leaves the transaction `abandoned` open
  mirrored.py ADDRESS read GROUP RESET  prints the values up to the end, and commits
"""

import sys

from confluent_kafka import Consumer, KafkaError, Producer

TOPICS = ["orders", "payments"]
PARTITIONS = 2
# Several times MirrorMaker's `offset.lag.max`, and no multiple of it.
RECORDS = 730
WAIT_SECONDS = 120
SERVERS = {"bootstrap.servers": sys.argv[1]}
COMPRESSED = {"compression.type": "gzip", "message.max.bytes": 4 << 20}
# Only compression makes such a record fit the topic's `max.message.bytes`.
PADDING = "x" * (2 << 20)


def send(producer: Producer, topic: str, label: str) -> str:
    values, errors = [], []
    for partition in range(PARTITIONS):
        for number in range(RECORDS):
            value = f"{topic} {partition} {label} {number}"
            if (topic, partition, number) == ("orders", 0, 0):
                value += PADDING
            values.append(value)
            producer.produce(
                topic, value, partition=partition, on_delivery=lambda error, _: errors.append(error)
            )
    assert producer.flush(WAIT_SECONDS) == 0
    assert not any(errors), errors
    return "\n".join(values)


def begin(name: str) -> Producer:
    producer = Producer({**SERVERS, "transactional.id": name, "transaction.timeout.ms": 900_000})
    producer.init_transactions(WAIT_SECONDS)
    producer.begin_transaction()
    return producer


def write(label: str) -> None:
    print(send(Producer({**SERVERS, **COMPRESSED, "enable.idempotence": True}), "orders", label))
    producer = begin("payer")
    print(send(producer, "payments", label))
    producer.commit_transaction(WAIT_SECONDS)
    producer.begin_transaction()
    send(producer, "payments", "aborted")
    producer.abort_transaction(WAIT_SECONDS)


def read(group: str, reset: str) -> None:
    settings = {"group.id": group, "auto.offset.reset": reset, "enable.partition.eof": True}
    consumer = Consumer({**SERVERS, **settings, "fetch.wait.max.ms": 10})
    consumer.subscribe(TOPICS)
    finished: set[tuple[str, int]] = set()
    while len(finished) < len(TOPICS) * PARTITIONS:
        record = consumer.poll(WAIT_SECONDS)
        if error := record.error():
            assert error.code() == KafkaError._PARTITION_EOF, error
            finished.add((record.topic(), record.partition()))
        else:
            value = record.value().decode()
            assert value.startswith(f"{record.topic()} {record.partition()} "), value
            print(value)
    consumer.close()


if __name__ == "__main__":
    if sys.argv[2] == "write":
        write(sys.argv[3])
    elif sys.argv[2] == "abandon":
        send(begin("abandoned"), "payments", "aborted")
    else:
        read(sys.argv[3], sys.argv[4])
