// A minimal custom metrics API, from which a HorizontalPodAutoscaler reads a gauge of the nodes. In production, Prometheus and its adapter do this.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import { join } from "node:path";
import { ADDRESS } from "./control-plane.mjs";

const [GROUP, VERSION] = ["custom.metrics.k8s.io", "v1beta2"];
const ROOT = `/apis/${GROUP}/${VERSION}`;
const PORT = 6444;

/** The value of a gauge without labels, from the admin port of a pod. */
export async function gaugeOf({ status }, name) {
  const response = await fetch(`http://${status.podIP}:4040/metrics`, { signal: AbortSignal.timeout(2000) });
  return Number(new RegExp(`^${name} (.+)$`, "m").exec(await response.text())[1]);
}

export class MetricsApi {
  #server;

  constructor(plane, gauge) {
    Object.assign(this, { plane, gauge });
  }

  /** Serves the API, and registers it with Kubernetes. */
  async start() {
    const read = (name) => readFileSync(join(this.plane.folder, name));
    this.#server = createServer({ key: read("apiserver.key"), cert: read("apiserver.crt") }, async ({ url }, response) => {
      const answer = await this.#answer(new URL(url, "https://metrics"));
      response.writeHead(answer ? 200 : 404, { "content-type": "application/json" }).end(JSON.stringify(answer));
    });
    await once(this.#server.listen(PORT, ADDRESS), "listening");
    await this.plane.api("POST", "/api/v1/namespaces/default/services", { metadata: { name: "metrics" }, spec: { type: "ExternalName", externalName: ADDRESS } });
    const service = { namespace: "default", name: "metrics", port: PORT };
    const spec = { group: GROUP, version: VERSION, service, insecureSkipTLSVerify: true, groupPriorityMinimum: 100, versionPriority: 100 };
    await this.plane.api("POST", "/apis/apiregistration.k8s.io/v1/apiservices", { metadata: { name: `${VERSION}.${GROUP}` }, spec });
    await this.plane.kubectl("wait", "--for=condition=Available", `apiservice/${VERSION}.${GROUP}`);
  }

  async stop() {
    await this.plane.kubectl("delete", `apiservice/${VERSION}.${GROUP}`, "service/metrics");
    this.#server.close().closeAllConnections();
  }

  async #answer({ pathname, searchParams }) {
    if (pathname === ROOT) {
      const resources = [{ name: `pods/${this.gauge}`, singularName: "", namespaced: true, kind: "MetricValueList", verbs: ["get"] }];
      return { kind: "APIResourceList", apiVersion: "v1", groupVersion: `${GROUP}/${VERSION}`, resources };
    }
    const [, namespace] = new RegExp(`^${ROOT}/namespaces/([^/]+)/pods/\\*/${this.gauge}$`).exec(decodeURIComponent(pathname)) ?? [];
    if (!namespace) return undefined;
    const pods = await this.plane.api("GET", `/api/v1/namespaces/${namespace}/pods?${searchParams}`);
    // A pod that starts or stops has no value.
    const values = await Promise.all(pods.items.map((pod) => this.#valueOf(pod).catch(() => [])));
    return { kind: "MetricValueList", apiVersion: `${GROUP}/${VERSION}`, metadata: {}, items: values.flat() };
  }

  async #valueOf(pod) {
    const { namespace, name } = pod.metadata;
    const value = `${await gaugeOf(pod, this.gauge)}`;
    return { describedObject: { kind: "Pod", apiVersion: "v1", namespace, name }, metric: { name: this.gauge }, timestamp: new Date().toISOString(), value };
  }
}
