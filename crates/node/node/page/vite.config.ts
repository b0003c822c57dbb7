import { fileURLToPath } from "node:url";
import type { Plugin } from "vite";
import { defineConfig } from "vitest/config";

/** The address of a running node for `npm run dev`. The built page connects to the host that served it. */
const node = process.env.TICKWIRE_URL ?? "http://127.0.0.1:4000";

const CLIENT = fileURLToPath(new URL("../../../../clients/typescript/src", import.meta.url));

/** By the name of the chunk. */
const NOTICES: Readonly<Record<string, string>> = {
  index: "/*! Includes phoenix, (c) 2014 Chris McCord, MIT licence */",
  panel:
    "/*! Includes TradingView Lightweight Charts™, Copyright (c) 2025 TradingView, Inc. https://www.tradingview.com/, " +
    "Apache-2.0 licence, and fancy-canvas, (c) TradingView, Inc., MIT licence */",
};

/** Vite adds a kilobyte of code that preloads modules, even if there are none to preload. */
const withoutPreloading: Plugin = {
  name: "without-preloading",
  apply: "build",
  transform: {
    filter: { id: /vite\/preload-helper/ },
    handler: () => "export const __vitePreload = (load) => load();",
  },
};

export default defineConfig({
  // Relative addresses also work below the path of a proxy.
  base: "./",
  plugins: [withoutPreloading],
  // The package is built from its sources, with the page's copy of phoenix.js.
  resolve: { alias: { "@tickwire/client": CLIENT }, dedupe: ["phoenix"] },
  build: {
    outDir: process.env.TICKWIRE_PAGE ?? "dist",
    emptyOutDir: true,
    assetsDir: "assets",
    target: "es2022",
    // The chart and the ladder are loaded on demand, and need no other module than the page itself.
    modulePreload: false,
    // The licences of the bundled libraries require their notices in every copy.
    rolldownOptions: { output: { postBanner: ({ name }) => NOTICES[name] ?? "" } },
  },
  server: {
    proxy: {
      "/v1": node,
      "/udf": node,
      "/socket": { target: node, ws: true },
    },
  },
  test: { include: ["test/**/*.test.ts"] },
});
