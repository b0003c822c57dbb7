/** Time in a program whose device can sleep, and whose tab can be hidden. */

/** Smaller differences between the two clocks come from rounding. */
const JUMP_MIN_MS = 1000;

let offsetMs = Infinity;
let sleptMs = 0;

/** A monotonic time that includes sleep, during which `performance.now` stops on most systems. Setting the clock forward counts as sleep too. */
export function nowMs(): number {
  const awakeMs = performance.now();
  const beforeMs = offsetMs;
  offsetMs = Date.now() - awakeMs;
  if (offsetMs - beforeMs > JUMP_MIN_MS) sleptMs += offsetMs - beforeMs;
  return awakeMs + sleptMs;
}

/** Runs a function after the events that are already waiting. A hidden tab throttles timers, but not messages. */
export function soon(run: () => void): void {
  if (!globalThis.document?.hidden) return void setTimeout(run);
  const channel = new MessageChannel();
  channel.port1.onmessage = () => {
    channel.port1.close();
    run();
  };
  channel.port2.postMessage(0);
}
