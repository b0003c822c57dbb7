// What most suites need to start nodes, operate them and wait for them. These modules use no npm package.
export * from "./eventually.mjs";
export * from "./nodes.mjs";
export * from "./operator.mjs";
export * from "./programs.mjs";
export * from "./scripts.mjs";
export * from "./server.mjs";
