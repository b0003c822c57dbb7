/** 250 ms to 5 s. Half of it is random, so that clients do not return at the same time. */
export function backoffMs(tries: number): number {
  return (Math.min(250 * 2 ** (tries - 1), 5000) * (1 + Math.random())) / 2;
}

export function backOff(tries: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, backoffMs(tries)));
}
