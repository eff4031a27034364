"""An idempotent librdkafka producer with three batches in flight to two topics.

Usage: pipelined.py ADDRESS. Prints "ok" once every record is acknowledged.
"""

import sys

from confluent_kafka import Producer

WAIT_SECONDS = 120
ROUNDS = [
    [("moved", "first"), ("other", "first")],
    [("moved", "held-refused"), ("moved", "held-behind"), ("other", "held-stored")],
]


def main() -> None:
    settings = {"enable.idempotence": True, "batch.num.messages": 1, "debug": "eos"}
    producer = Producer({"bootstrap.servers": sys.argv[1], **settings})
    errors = []
    for records in ROUNDS:
        for topic, value in records:
            producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(WAIT_SECONDS) == 0
    assert not any(errors), errors
    print("ok")


main()
