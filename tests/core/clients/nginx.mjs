// A real nginx in front of a server.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { eventually } from "../../support/js/eventually.mjs";
import { freePorts } from "../../support/js/server.mjs";

const tools = process.env.TICKWIRE_TOOLS ?? new URL("../../../target/tools", import.meta.url).pathname;

export class Nginx {
  /** @param {number} target port @param {string} directives for its `http` block */
  static async before(target, directives) {
    const nginx = new Nginx();
    [nginx.port] = await freePorts(1);
    nginx.folder = mkdtempSync(join(tmpdir(), "tickwire-nginx-"));
    const temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path ${name};`).join(" ");
    const server = `server { listen 127.0.0.1:${nginx.port}; location / { proxy_pass http://127.0.0.1:${target}; } }`;
    const config = `daemon off; master_process off; pid nginx.pid; events {} http { access_log off; ${temporary} ${directives} ${server} }`;
    writeFileSync(join(nginx.folder, "nginx.conf"), config);
    nginx.process = spawn(join(tools, "nginx"), ["-p", nginx.folder, "-c", "nginx.conf", "-e", "stderr"], { stdio: "inherit" });
    await once(nginx.process, "spawn");
    nginx.exited = once(nginx.process, "exit");
    await eventually(() => fetch(nginx.url("/")), { what: "nginx listens", stop: () => nginx.process.exitCode !== null });
    return nginx;
  }

  url(path) { return `http://127.0.0.1:${this.port}${path}`; }

  async stop() {
    this.process.kill();
    await this.exited;
    rmSync(this.folder, { recursive: true, force: true });
  }
}
