"""The librdkafka counterpart of Counting.java, with the same arguments and output."""

import sys
import time
from pathlib import Path

from confluent_kafka import KafkaError, Message, Producer

WAIT_SECONDS = 120
WARM_UP_RECORDS = 1_000


def main() -> None:
    brokers, topic, idempotence, stop_file = sys.argv[1:]
    producer = Producer({"bootstrap.servers": brokers, "enable.idempotence": idempotence})
    partitions = len(producer.list_topics(topic, WAIT_SECONDS).topics[topic].partitions)
    sent, failed, longest = 0, 0, 0.0

    def on_delivery(error: KafkaError | None, message: Message) -> None:
        nonlocal failed, longest
        failed += error is not None
        longest = max(longest, message.latency() or 0.0)

    while not Path(stop_file).exists():
        producer.produce(topic, str(sent), partition=sent % partitions, on_delivery=on_delivery)
        if sent == WARM_UP_RECORDS:
            producer.flush(WAIT_SECONDS)
            longest = 0.0
            print("running", flush=True)
        sent += 1
        producer.poll(0)
        time.sleep(0.002)
    failed += producer.flush(WAIT_SECONDS)
    print(sent, failed, round(longest * 1000))


main()
