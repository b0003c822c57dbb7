// Feeds and sinks with a real RabbitMQ.
import { test } from "node:test";
import { keepsContract, passesQuotesOn, survivesOutageAndCrash, usesTlsAndPasswords } from "./behaviours.mjs";
import { RabbitMq } from "./rabbitmq.mjs";

const rabbit = await RabbitMq.start();

for (const type of ["stream", "classic", "quorum"]) {
  test(`the client of RabbitMQ keeps the contract with a ${type} queue`, (t) => keepsContract(t, rabbit, `contract-${type}`, type));
}
test("quotes pass from RabbitMQ to RabbitMQ, and bad records go to the dead letters", (t) => passesQuotesOn(t, rabbit));
test("RabbitMQ is reached with TLS and a password, and wrong ones are reported", (t) => usesTlsAndPasswords(t, rabbit));
test("nodes wait for RabbitMQ, and the queues of a killed node move", (t) => {
  return survivesOutageAndCrash(t, rabbit, [["moving-stream", "stream"], ["moving-queue", "quorum"]]);
});
