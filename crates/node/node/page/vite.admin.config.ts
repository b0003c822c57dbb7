import { defineConfig } from "vite";

/** The address of the admin port of a running node for `npm run dev:admin`. */
const node = process.env.TICKWIRE_ADMIN_URL ?? "http://127.0.0.1:4040";

/** The page of the admin port. It is built apart, so that it shares no file with the page of the public port. */
export default defineConfig({
  // Relative addresses also work below the path of a proxy.
  base: "./",
  build: {
    outDir: `${process.env.TICKWIRE_PAGE ?? "dist"}/admin`,
    emptyOutDir: true,
    assetsDir: "assets",
    target: "es2022",
    modulePreload: false,
    rolldownOptions: { input: "admin.html" },
  },
  server: { open: "/admin.html", proxy: { "/observe": node, "/cluster": node } },
});
