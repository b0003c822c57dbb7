// Feeds and sinks with a real RabbitMQ.
import { test } from "node:test";
import { keepsContract } from "./behaviours.mjs";
import { RabbitMq } from "./rabbitmq.mjs";

const rabbit = await RabbitMq.start();

for (const type of ["stream", "classic", "quorum"]) {
  test(`the client of RabbitMQ keeps the contract with a ${type} queue`, (t) => keepsContract(t, rabbit, `contract-${type}`, type));
}
