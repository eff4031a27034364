"""Consume-transform-produce with librdkafka: commit, abort, offsets and fencing.

Usage: transactions.py ADDRESS. Prints "ok", or fails at the first wrong result.
"""

import sys

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

INPUT, OUTPUT = "rdkafka-input", "rdkafka-output"
WAIT_SECONDS = 120
SERVERS = {"bootstrap.servers": sys.argv[1]}


def new_producer() -> Producer:
    producer = Producer({**SERVERS, "transactional.id": "rdkafka"})
    producer.init_transactions(WAIT_SECONDS)
    return producer


def new_consumer(topic: str) -> Consumer:
    settings = {"group.id": topic, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
    consumer = Consumer({**SERVERS, **settings})
    consumer.subscribe([topic])
    return consumer


def transform_one(consumer: Consumer, producer: Producer) -> None:
    """Opens a transaction with one output record and its input's offset."""
    value = consumer.poll(WAIT_SECONDS).value()
    producer.begin_transaction()
    producer.produce(OUTPUT, value.upper())
    positions = consumer.position(consumer.assignment())
    producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata())
    assert producer.flush(WAIT_SECONDS) == 0


def committed_offset(consumer: Consumer) -> int:
    return consumer.committed([TopicPartition(INPUT, 0)], WAIT_SECONDS)[0].offset


def main() -> None:
    producer = new_producer()
    producer.begin_transaction()
    for value in "abcd":
        producer.produce(INPUT, value)
    producer.commit_transaction()

    consumer = new_consumer(INPUT)
    transform_one(consumer, producer)
    producer.commit_transaction()
    transform_one(consumer, producer)
    producer.abort_transaction()
    transform_one(consumer, producer)
    successor = new_producer()
    try:
        producer.commit_transaction()
    except KafkaException as error:
        assert error.args[0].code() == KafkaError._FENCED, error
    else:
        raise AssertionError("a fenced producer committed")
    assert committed_offset(consumer) == 1

    transform_one(consumer, successor)
    successor.commit_transaction()
    assert committed_offset(consumer) == 4
    reader = new_consumer(OUTPUT)
    records = [(record.value(), record.offset()) for record in reader.consume(2, WAIT_SECONDS)]
    assert records == [(b"A", 0), (b"D", 6)], records
    reader.close()
    consumer.close()
    print("ok")


main()
