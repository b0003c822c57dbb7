// Runs before the code of a tab. It sets the clock wrong, collects samples, and blocks the tab on request.
{
  const POLL_MS = 100;
  const FROZEN_MS = 1000;
  const MESSAGES_PER_BLOCK = 4;

  const trueNow = Date.now;
  Date.now = () => trueNow() + settings.clockOffsetMs;

  globalThis.probe = {
    samples: [],
    plan: { until: 0 },
    note: (sample) => probe.samples.push({ ...sample, at: trueNow() }),

    /** A frozen tab cannot redraw, so its first frame afterwards does not count. */
    poll(read, hasSkipped = false) {
      const before = trueNow();
      setTimeout(requestAnimationFrame, POLL_MS, () => {
        const skips = !hasSkipped && trueNow() - before > FROZEN_MS;
        if (!skips) for (const sample of read()) probe.note({ ...sample, isPolled: true });
        probe.poll(read, skips);
      });
    },
  };

  let messages = 0;
  globalThis.WebSocket = class extends WebSocket {
    constructor(...values) {
      super(...values);
      this.addEventListener("message", () => {
        if (trueNow() > probe.plan.until || ++messages % MESSAGES_PER_BLOCK !== 0) return;
        // A synchronous request blocks the tab without using the processor.
        const request = new XMLHttpRequest();
        request.open("POST", `${settings.pauses}/${probe.plan.ms}`, false);
        request.send();
      });
    }
  };
}
