// Loaded into servers on Node. With SIGUSR2 they collect garbage, so that only the memory that they need is measured.
process.on("SIGUSR2", () => globalThis.gc());
