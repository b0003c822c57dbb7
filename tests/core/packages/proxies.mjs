// What stands between the packages and the nodes.
import { once } from "node:events";
import { createServer, request as send } from "node:http";
import { buffer } from "node:stream/consumers";
import { Daemon, fileWith, freePorts, mint } from "../../support/js/harness.mjs";
import { blocksOf } from "./project.mjs";

/** Serves HTTP until the test `t` ends, and returns the address. */
export async function serve(t, handle) {
  const server = createServer(handle);
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${server.address().port}`;
}

/** Passes on all requests to a node, but refuses upgrades. */
export async function blockWebSockets(t, node) {
  const url = await serve(t, (request, response) => {
    const { method, headers } = request;
    if (headers.upgrade) return response.writeHead(403).end();
    const upstream = send(node.url(request.url), { method, headers }, (answer) => answer.pipe(response.writeHead(answer.statusCode, answer.headers)));
    request.pipe(upstream).on("error", () => response.destroy());
  });
  return { url };
}

/** A token of 5 s. */
export const shortToken = (claims = {}) => mint({ sub: "ann", allow: ["*"], exp: Math.ceil(Date.now() / 1000) + 5, ...claims });

/** HAProxy with the manual's configuration. */
export async function startHaproxy(t, nodes) {
  const [port] = await freePorts(1);
  const servers = nodes.map(({ name, http, admin }) => `  server ${name} 127.0.0.1:${http} port ${admin}\n`).join("");
  const config = blocksOf("docs/load-balancers.md", /^haproxy test$/)[0].replace(":8080", `127.0.0.1:${port}`).replace(/( {2}server .*\n)+/, servers);
  const url = `http://127.0.0.1:${port}`;
  const env = { ...process.env, PATH: `${process.env.PATH}:/usr/sbin` };
  const haproxy = new Daemon("haproxy", ["-db", "-f", fileWith("haproxy.cfg", `global\n  maxconn 200\n  nbthread 1\n${config}`)], () => fetch(url), { env });
  t.after(() => haproxy.kill());
  await haproxy.up();
  return url;
}

/** Passes on each request of a publisher, and loses every tenth answer. */
export async function loseAnswers(t, target) {
  const counts = { answers: 0, lost: 0 };
  const url = await serve(t, async (request, response) => {
    const headers = { authorization: request.headers.authorization, "content-type": request.headers["content-type"] };
    try {
      const answer = await fetch(target + request.url, { method: "POST", headers, body: await buffer(request) });
      const body = await answer.text();
      if (++counts.answers % 10 !== 0) return response.writeHead(answer.status, Object.fromEntries(answer.headers)).end(body);
      counts.lost += 1;
      response.destroy();
    } catch {
      response.destroy();
    }
  });
  return { url, counts };
}
