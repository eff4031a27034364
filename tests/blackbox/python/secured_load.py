"""Idempotent and transactional load on a secured cluster, then a check of every record.

Arguments: the brokers' addresses and a directory with ca.crt. A file there that is named after one
of REQUESTS runs it, and `stop` ends the load.
"""

import itertools
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewTopic,
)

DIRECTORY = Path(sys.argv[2])
CONFIG = {
    "bootstrap.servers": sys.argv[1],
    "security.protocol": "SASL_SSL",
    "ssl.ca.location": str(DIRECTORY / "ca.crt"),
    "sasl.mechanism": "SCRAM-SHA-256",
    "sasl.username": "app",
    "sasl.password": "app-s3cret",
    "reconnect.backoff.max.ms": 200,
    "retry.backoff.max.ms": 200,
    "topic.metadata.refresh.interval.ms": 300,
    "log_level": 2,
}
PARTITIONS = range(3)
TIMEOUT = 60
acknowledged = {"app-records": [], "app-transactions": []}


def value(number):
    return b"%08d" % number * (1 + number * 977 % 5000)


def write(topic, transactional):
    extra = {"transactional.id": topic} if transactional else {"enable.idempotence": True}
    producer = Producer(CONFIG | extra)
    if transactional:
        producer.init_transactions(TIMEOUT)
    results = []
    for number in itertools.takewhile(lambda _: not is_set("stop"), itertools.count()):
        if transactional:
            producer.begin_transaction()
        for partition in PARTITIONS:
            producer.produce(
                topic, value(number), partition=partition, callback=lambda e, _: results.append(e)
            )
        assert producer.flush(TIMEOUT) == 0 and not any(results), results[-3:]
        if transactional and number % 3 == 0:
            producer.abort_transaction(TIMEOUT)
            continue
        if transactional:
            producer.commit_transaction(TIMEOUT)
        acknowledged[topic].append(number)


def check(topic):
    consumer = Consumer(
        CONFIG | {"group.id": topic, "enable.auto.commit": False, "fetch.wait.max.ms": 10}
    )
    consumer.assign([TopicPartition(topic, partition, 0) for partition in PARTITIONS])
    expected = [iter(acknowledged[topic]) for _ in PARTITIONS]
    for _ in range(len(acknowledged[topic]) * len(PARTITIONS)):
        record = consumer.poll(TIMEOUT)
        assert record is not None, f"{topic} lost records"
        assert record.value() == value(next(expected[record.partition()])), (topic, record.offset())
    consumer.close()


def is_set(name):
    return (DIRECTORY / name).exists()


def await_that(condition):
    while not condition():
        for writer in writers:
            if writer.done():
                writer.result()
        time.sleep(0.02)


def await_progress():
    goals = [(numbers, len(numbers) + 3) for numbers in acknowledged.values()]
    await_that(lambda: all(len(numbers) >= goal for numbers, goal in goals))


def is_in_sync():
    try:
        topics = admin.list_topics(timeout=TIMEOUT).topics
    except KafkaException as error:
        # The request may have gone to the node that was killed.
        assert error.args[0].code() == KafkaError._TRANSPORT, error
        return False
    return {len(p.isrs) for topic in topics.values() for p in topic.partitions.values()} == {3}


def reload_key_stores(node):
    entries = [
        ConfigEntry(
            f"listener.name.{listener}.ssl.keystore.location",
            str(DIRECTORY / f"node{node}.p12"),
            incremental_operation=AlterConfigOpType.SET,
        )
        for listener in ["sasl_ssl", "controller"]
    ]
    resource = ConfigResource("broker", node, incremental_configs=entries)
    admin.incremental_alter_configs([resource])[resource].result()


REQUESTS = {"progress": await_progress, "in-sync": partial(await_that, is_in_sync)}
REQUESTS |= {f"reload-{node}": partial(reload_key_stores, node) for node in "123"}
writers = []
app = AdminClient(CONFIG)
admin = AdminClient(CONFIG | {"sasl.username": "node", "sasl.password": "node-s3cret"})
await_that(lambda: len(admin.list_topics(timeout=TIMEOUT).brokers) == 3)
created = app.create_topics([NewTopic(name) for name in [*acknowledged, "forbidden"]])
denial = created["forbidden"].exception()
assert denial.args[0].code() == KafkaError.TOPIC_AUTHORIZATION_FAILED, denial
assert all(created[name].result() is None for name in acknowledged)
with ThreadPoolExecutor() as pool:
    writers = [pool.submit(write, name, name == "app-transactions") for name in acknowledged]
    try:
        while not is_set("stop"):
            await_that(lambda: any(map(is_set, ["stop", *REQUESTS])))
            for request in filter(is_set, REQUESTS):
                (DIRECTORY / request).unlink()
                REQUESTS[request]()
                await_progress()
                print("reached", request, flush=True)
    finally:
        (DIRECTORY / "stop").touch()
for name, writer in zip(acknowledged, writers, strict=True):
    writer.result()
    check(name)
print("exact")
