// Runs in Hermes before the bundle, in place of React Native's native code. hermes.mjs does the work behind each call.
/* global print */
(() => {
  const call = (name, ...values) => print(`native ${JSON.stringify([name, ...values])}`);
  const timers = new Map();
  let count = 0;

  const emitter = { addListener() {}, removeListeners() {} };
  const modules = {
    // The promises of this Hermes call the global `setImmediate`, which React Native rebuilds on this function.
    NativeMicrotasksCxx: { queueMicrotask: setImmediate },
    PlatformConstants: {},
    WebSocketModule: {
      ...emitter,
      connect: (url, protocols, _options, id) => call("connect", id, url, protocols),
      send: (text, id) => call("send", id, text),
      close: (code, reason, id) => call("close", id, code, reason),
    },
    Networking: {
      ...emitter,
      sendRequest(request, onCreated) {
        onCreated(++count);
        call("request", count, request);
      },
      abortRequest: (id) => call("abort", id),
    },
  };

  Object.assign(globalThis, {
    RN$Bridgeless: true,
    RN$UnifiedNativeModuleProxy: true,
    nativeModuleProxy: modules,
    nativeLoggingHook: (text) => call("log", text),
    show: (screen) => call("show", screen),
    setTimeout(run, delayMs, ...values) {
      timers.set(++count, () => run(...values));
      call("setTimeout", count, delayMs);
      return count;
    },
    clearTimeout: (id) => void timers.delete(id),
    requestAnimationFrame: (run) => setTimeout(run, 16),
    fireTimer(id) {
      const run = timers.get(id);
      if (timers.delete(id)) run();
    },
  });
})();
