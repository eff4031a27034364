"""The librdkafka client of the module `client_programs`, which describes its use."""

import os
import signal
import sys
import time
from threading import Event

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

KEYS = 100
BURST = int(os.environ.get("BURST", "1"))
PERIOD_SECONDS = BURST * 0.01
# Each record can be a request of its own. Without a limit, a server that lacks CPU would fall
# behind until they time out.
UNANSWERED_MAX = 200


def report(start: str, end: str = "") -> None:
    sys.stdout.write(f"{start} {time.time_ns() // 1_000_000}{end}\n")


def report_delivery(error: KafkaError | None, message: Message) -> None:
    number = int(message.value())
    if error:
        report(f"failed {number}", f" {error}")
    else:
        report(f"acked {number}")


def produce(stop: Event, settings: dict[str, str], topic: str) -> None:
    producer, number = Producer(settings), 0
    while not stop.is_set():
        if number % BURST == 0:
            time.sleep(PERIOD_SECONDS - time.time() % PERIOD_SECONDS)
            producer.poll(0)
            if len(producer) >= UNANSWERED_MAX:
                continue
        report(f"sent {number}")
        try:
            producer.produce(topic, str(number), str(number % KEYS), on_delivery=report_delivery)
        except KafkaException as error:
            report(f"failed {number}", f" {error}")
        number += 1
    while len(producer):
        producer.poll(1)


def consume(stop: Event, settings: dict[str, str], topic: str) -> None:
    consumer = Consumer(settings | {"group.id": topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    while not stop.is_set():
        message = consumer.poll(1)
        if message is None:
            continue
        if message.error():
            report("error", f" {message.error()}")
        else:
            report(f"read {message.value().decode()} {message.partition()} {message.offset()}")
    consumer.close()


def main() -> None:
    *assignments, role, brokers, topic = sys.argv[1:]
    settings = dict(it.split("=") for it in assignments) | {"bootstrap.servers": brokers}
    stop = Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    {"produce": produce, "consume": consume}[role](stop, settings, topic)


main()
