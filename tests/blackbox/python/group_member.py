"""A librdkafka consumer that prints how many partitions it owns and what it has committed.

Usage: group_member.py ADDRESSES GROUP SUBSCRIPTION KEY=VALUE... It leaves the group on SIGTERM.
"""

import signal
import sys
import threading

from confluent_kafka import Consumer, KafkaException


def main():
    addresses, group, subscription, *settings = sys.argv[1:]
    stopped = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopped.set())
    committed = {}

    def on_commit(error, partitions):
        if not error:
            committed.update({it.partition: it.offset for it in partitions if it.offset > 0})
            print("committed", sum(committed.values()), flush=True)

    consumer = Consumer(
        {
            "bootstrap.servers": addresses,
            "group.id": group,
            "auto.offset.reset": "earliest",
            "auto.commit.interval.ms": 100,
            "on_commit": on_commit,
            **dict(setting.split("=") for setting in settings),
        }
    )
    consumer.subscribe([subscription], on_lost=lambda *_: print("lost", flush=True))
    owned = 0
    while not stopped.is_set():
        message = consumer.poll(0.05)
        if message is not None:
            if message.error():
                raise KafkaException(message.error())
            print("read", message.partition(), flush=True)
        if owned != len(consumer.assignment()):
            owned = len(consumer.assignment())
            print("owns", owned, flush=True)
    consumer.close()


main()
