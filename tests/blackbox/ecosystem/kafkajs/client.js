// The KafkaJS client of the campaign `ecosystem`, which describes the arguments and the output.

import { once } from "node:events";
import { setTimeout } from "node:timers/promises";
import { Kafka } from "kafkajs";

const KEYS = 100;
const INTERVAL_MS = 10;

const [role, brokers, topic] = process.argv.slice(2);
const kafka = new Kafka({ brokers: brokers.split(",") });
let isStopped = false;
const stopped = once(process, "SIGTERM").then(() => {
  isStopped = true;
});

/**
 * By default, the producer waits for all replicas and is not idempotent.
 *
 * Each call sends one record, because a call for several partitions can lose records, with Kafka
 * too: its retry skips the brokers that have responded, even if they now lead a failed partition.
 * @returns {Promise<void>}
 */
async function produce() {
  const producer = kafka.producer();
  await producer.connect();
  for (let number = 0; !isStopped; number++) {
    try {
      await producer.send({ topic, messages: [{ key: `${number % KEYS}`, value: `${number}` }] });
      console.log(`acked ${number}`);
    } catch (error) {
      console.log(`failed ${number} ${error}`);
    }
    await setTimeout(INTERVAL_MS);
  }
  await producer.disconnect();
}

/** @returns {Promise<void>} */
async function consume() {
  const consumer = kafka.consumer({ groupId: topic });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({
    eachMessage: async ({ partition, message }) => {
      console.log(`read ${message.value} ${partition} ${message.offset}`);
    },
  });
  await stopped;
  await consumer.disconnect();
}

await (role === "produce" ? produce() : consume());
