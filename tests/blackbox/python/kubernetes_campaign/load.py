"""An idempotent librdkafka producer with acks=all, whose records are read back at the end."""

import logging
import threading
import time
from contextlib import contextmanager

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from process import await_that

from node import LOGS

TOPIC = "checked"
PARTITIONS = 6
# Between two rounds. A round sends its number to every partition.
PAUSE_S = 0.2


class Load:
    def __init__(self, release, bootstrap=None):
        release.corelane(f"topic create {TOPIC} --partitions {PARTITIONS}")
        self.release = release
        log = logging.Logger("client")
        log.addHandler(logging.FileHandler(LOGS / f"{release.namespace}-client.log"))
        log.handlers[0].setFormatter(logging.Formatter("%(asctime)s %(message)s"))
        self.settings = {"bootstrap.servers": bootstrap or release.bootstrap, "logger": log}
        self.rounds = 0
        self.errors = []
        # For each partition, how long each of its records took.
        self.latencies_s = [[] for _ in range(PARTITIONS)]
        self.stopped = threading.Event()
        self.thread = threading.Thread(target=self.produce, daemon=True)

    def __enter__(self):
        self.thread.start()
        self.await_progress()
        return self

    def __exit__(self, failure, *_):
        self.stopped.set()
        self.thread.join()
        if not failure:
            self.check_records()

    @contextmanager
    def during(self, operation, wait_s_max):
        """Covers the operation and the rollout after it."""
        first, began = self.rounds, time.monotonic()
        yield
        self.release.await_rollout()
        took_s = time.monotonic() - began
        self.await_progress()
        wait_s = max(max(it[first:]) for it in self.latencies_s)
        self.release.report(f"{operation} took {took_s:.0f} s; longest wait {wait_s:.1f} s")
        assert wait_s <= wait_s_max, f"{operation}: the producer waited {wait_s:.1f} s"

    def await_progress(self):
        goal = self.rounds + 10
        await_that("every partition takes records", lambda: min(map(len, self.latencies_s)) > goal)
        assert not self.errors, self.errors[:5]

    def produce(self):
        def on_delivery(error, record):
            if error:
                self.errors.append(error)
            self.latencies_s[record.partition()].append(record.latency())

        producer = Producer(self.settings | {"acks": "all", "enable.idempotence": True})
        while not self.stopped.wait(PAUSE_S):
            for index in range(PARTITIONS):
                value = str(self.rounds).ljust(1000)
                producer.produce(TOPIC, value, partition=index, on_delivery=on_delivery)
            self.rounds += 1
            producer.flush(PAUSE_S / 4)
        producer.flush(60)

    def check_records(self):
        assert not self.errors, self.errors[:5]
        consumer = Consumer(self.settings | {"group.id": "unused", "enable.auto.commit": False})
        consumer.assign([TopicPartition(TOPIC, it, OFFSET_BEGINNING) for it in range(PARTITIONS)])
        found = [[] for _ in range(PARTITIONS)]

        def has_read_all():
            for record in consumer.consume(100_000, 1):
                assert not record.error(), record.error()
                found[record.partition()].append(int(record.value()))
            return all(it[-1:] == [self.rounds - 1] for it in found)

        await_that("the last records are read", has_read_all, 120)
        consumer.close()
        assert found == [list(range(self.rounds))] * PARTITIONS, "lost, repeated or reordered"
        self.release.report(f"read all {self.rounds * PARTITIONS} records once and in order")
