// Gives each test process ports of its own.
//
// A free port is not enough: another process may have chosen it for a server that is still starting, is restarting, or
// uses UDP. So a process reserves a block of ports, by listening on the first one until it exits.
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:net";

// Below the ports that the system gives to outgoing connections, and above those that browsers refuse.
// Suites that run at the same time each get a part in TEST_PORTS.
const [FIRST_PORT, END_PORT] = (process.env.TEST_PORTS ?? "10100..32000").split("..").map(Number);
const BLOCK_SIZE = 200;
const BLOCK_COUNT = Math.floor((END_PORT - FIRST_PORT) / BLOCK_SIZE);

const ownPorts = reservePorts();

/** Free ports on loopback. Each call returns other ones, because they may not be used at once. */
export async function freePorts(count) {
  const ports = [];
  for (let tried = 0; ports.length < count; tried++) {
    const { value: port, done } = await ownPorts.next();
    if (done || tried === END_PORT - FIRST_PORT) throw new Error("no port is free");
    if (await isFree(port)) ports.push(port);
  }
  return ports;
}

/** The ports of one block after the other. When no block is left, they repeat. */
async function* reservePorts() {
  const reserved = [];
  const firstBlock = randomInt(BLOCK_COUNT);
  for (let tried = 0; tried < BLOCK_COUNT; tried++) {
    const start = FIRST_PORT + ((firstBlock + tried) % BLOCK_COUNT) * BLOCK_SIZE;
    const reservation = await listen(start);
    if (!reservation) continue;
    reservation.unref();

    const block = Array.from({ length: BLOCK_SIZE - 1 }, (_, index) => start + 1 + index);
    reserved.push(...block);
    yield* block;
  }

  while (reserved.length > 0) yield* reserved;
}

async function isFree(port) {
  const server = await listen(port);
  if (server) await new Promise((closed) => server.close(closed));
  return Boolean(server);
}

/** A listener, or `undefined` if the port is taken. */
function listen(port) {
  const server = createServer((socket) => socket.destroy()).listen(port, "127.0.0.1");
  return once(server, "listening").then(() => server, () => undefined);
}
