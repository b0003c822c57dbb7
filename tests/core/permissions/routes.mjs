// Finds the server's routes in its source code, so that an undocumented one is found too.
import { readFileSync, readdirSync } from "node:fs";

function sources(folder, extension) {
  const root = new URL(`../../../${folder}/`, import.meta.url);
  const paths = readdirSync(root, { recursive: true }).filter((path) => path.endsWith(extension) && !/(^|\/)tests(\/|\.rs)/.test(path));
  return paths.map((path) => ({ path, text: readFileSync(new URL(path, root), "utf8").split("#[cfg(test)]\nmod tests {")[0] }));
}

const captures = (text, pattern) => [...text.matchAll(pattern)].map((match) => match[1]);

/** The text up to the parenthesis that closes a call. */
function argumentsOf(text) {
  let depth = 1;
  return text.slice(0, text.split("").findIndex((letter) => (depth += (letter === "(") - (letter === ")")) === 0));
}

/** The routes that a source file adds to a router. A call that cannot be understood is returned as `computed …`, so it is never overlooked. */
export function routesIn(text, port) {
  return text.split(/\.(?:route|nest)(?:_service)?\(\s*/).slice(1).map(argumentsOf).flatMap((call) => {
    const path = call.match(/^"(.*?)"/)?.[1].replace(/{.*?}/g, "{}");
    const methods = captures(call, /\b(get|head|post|put|patch|delete|options|any|on)(?:_service)?\(/g);
    return path && methods.length > 0 ? methods.map((method) => `${port} ${method.toUpperCase()} ${path}`) : [`computed ${call.split(",")[0]}`];
  });
}

export function serverRoutes() {
  const files = ["node", "extensions", "server"].flatMap((layer) => sources(`crates/${layer}`, ".rs"));
  const routers = files.filter(({ text }) => /\b(axum|tonic)\b/.test(text));
  const code = routers.map(({ text }) => text).join("\n");
  const proto = sources("proto", ".proto").map(({ text }) => text).join("\n");
  // Sockets are not in the router: its fallback passes them to a module for each transport, or to an endpoint of an extension.
  const [fallback] = code.match(/^async fn serve_unrouted\(.*?^}/ms);
  return new Set([
    ...routers.flatMap(({ path, text }) => routesIn(text, path.includes("admin") ? "admin" : "public")),
    ...[...captures(proto, /^\s*rpc (\w+)/gm), ...captures(code, /SERVICE(?:_NAME)?, "(\w+)"\)/g)].map((method) => `grpc ${method}`),
    ...captures(code, /(?:\bRoutes::new|\.add_service)\((\w+)/g).map((service) => `service ${service}`),
    ...captures(code, /^impl Endpoint for (\w+)/gm).map((type) => `endpoint ${type}`),
    ...captures(fallback, /\b([a-z_]+)::\w+\((?:[^()]|\([^()]*\))*\brequest\)/g).map((module) => `mount ${module}`),
  ]);
}
