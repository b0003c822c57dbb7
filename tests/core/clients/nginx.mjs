// A real nginx in front of a server.
import { join } from "node:path";
import { Daemon, TOOLS, fileWith, freePorts, temporaryFolder } from "../../support/js/harness.mjs";

/**
 * Starts nginx for the test `t`, with these directives in its `http` block.
 * @param {import("node:test").TestContext} t
 * @param {number | string} target the port that gets all requests, or the locations of the server
 * @param {string} directives
 */
export async function startNginx(t, target, directives = "") {
  const [port] = await freePorts(1);
  const temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path ${name};`).join(" ");
  const locations = typeof target === "string" ? target : `location / { proxy_pass http://127.0.0.1:${target}; }`;
  const server = `server { listen 127.0.0.1:${port}; ${locations} }`;
  const config = `daemon off; master_process off; pid nginx.pid; events {} http { access_log off; ${temporary} ${directives} ${server} }`;
  const url = (path) => `http://127.0.0.1:${port}${path}`;
  const args = ["-p", temporaryFolder(), "-c", fileWith("nginx.conf", config), "-e", "stderr"];
  const nginx = await new Daemon(join(TOOLS, "nginx"), args, () => fetch(url("/"))).up();
  t.after(() => nginx.kill());
  return { url };
}
