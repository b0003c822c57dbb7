// Runs one load in a process of its own: it gets the name and the settings of the load, and returns the result.
process.once("message", async ({ load, ...settings }) => {
  const { default: run } = await import(`./${load}.mjs`);
  process.send(await run(settings), () => process.exit());
});
