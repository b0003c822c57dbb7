// A database that the nodes of a cluster share.
import { join } from "node:path";
import { Daemon, TOOLS, temporaryFolder } from "./programs.mjs";
import { freePorts } from "./server.mjs";

/** Starts an empty Valkey that the caller must kill. It is a `Daemon` with `url`. */
export async function launchValkey() {
  const [port] = await freePorts(1);
  const args = ["--bind", "127.0.0.1", "--port", port, "--save", "", "--dir", temporaryFolder()];
  const valkey = await new Daemon(join(TOOLS, "valkey-server"), args, ({ log }) => log.includes("Ready to accept")).up();
  return Object.assign(valkey, { url: `redis://127.0.0.1:${port}` });
}
