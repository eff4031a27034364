"""The aiokafka client of the campaign `ecosystem`, which describes the arguments and the output."""

import asyncio
import signal
import sys
from functools import partial

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

KEYS = 100
INTERVAL_SECONDS = 0.01


def print_delivery(number: int, delivery: asyncio.Future[object]) -> None:
    error = delivery.exception()
    print(f"failed {number} {error!r}" if error else f"acked {number}")


async def produce(stop: asyncio.Event, brokers: list[str], topic: str) -> None:
    async with AIOKafkaProducer(bootstrap_servers=brokers, enable_idempotence=True) as producer:
        number = 0
        while not stop.is_set():
            delivery = await producer.send(topic, b"%d" % number, key=b"%d" % (number % KEYS))
            delivery.add_done_callback(partial(print_delivery, number))
            number += 1
            await asyncio.sleep(INTERVAL_SECONDS)


async def consume(stop: asyncio.Event, brokers: list[str], topic: str) -> None:
    async with AIOKafkaConsumer(
        topic, bootstrap_servers=brokers, group_id=topic, auto_offset_reset="earliest"
    ) as consumer:
        while not stop.is_set():
            for records in (await consumer.getmany(timeout_ms=500)).values():
                for record in records:
                    print(f"read {int(record.value)} {record.partition} {record.offset}")


async def main() -> None:
    role, brokers, topic = sys.argv[1:]
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    await {"produce": produce, "consume": consume}[role](stop, brokers.split(","), topic)


asyncio.run(main())
