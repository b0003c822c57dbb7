// Starts ClickHouse's engine behind HTTP.
import { Daemon, PYTHON, freePorts, temporaryFolder } from "../../support/js/harness.mjs";

/** Returns a `Daemon` with its `url`, and `query(sql)`, which returns rows as objects. Its tables survive `kill()` and `up()`. */
export async function startClickHouse(t) {
  const [port] = await freePorts(1);
  const url = `http://127.0.0.1:${port}`;
  const script = new URL("clickhouse.py", import.meta.url).pathname;
  const server = new Daemon(PYTHON, [script, temporaryFolder(), String(port)], () => fetch(url).then((answer) => answer.ok));
  t.after(() => server.kill());
  const query = async (sql) => {
    const answer = await fetch(url, { method: "POST", body: sql });
    const text = await answer.text();
    if (!answer.ok) throw new Error(`${sql}: ${text}`);
    return text.split("\n").filter(Boolean).map((line) => JSON.parse(line));
  };
  return Object.assign(await server.up(), { url, query });
}
