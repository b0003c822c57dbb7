// Renders the chart and the plain manifests, and runs the tools that check them.
import { execFileSync, spawnSync } from "node:child_process";
import { join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { parseAllDocuments } from "yaml";
import { RELEASES } from "./releases.mjs";

export const ROOT = fileURLToPath(new URL("../../..", import.meta.url));
export const CHART = join(ROOT, "deploy/helm/tickwire");
export const TOOLS = resolve(process.env.CARGO_TARGET_DIR ?? join(ROOT, "target"), "tools");

// These programs end within seconds, so they need not collect garbage often.
const env = { ...process.env, GOGC: "800" };
export const tool = (name, ...args) => execFileSync(join(TOOLS, name), args, { env, encoding: "utf8", stdio: ["ignore", "pipe", "pipe"], maxBuffer: 1 << 26 });

const parsed = new Map();

/** Most documents are the same with other values, and parsing them takes as long as rendering. */
function parseOnce(text) {
  if (!parsed.has(text)) parsed.set(text, parseAllDocuments(text, { version: "1.1" }));
  return parsed.get(text);
}

function objects(text) {
  const documents = text.split(/^(?=---$)/m).flatMap(parseOnce);
  // For example a duplicate key, which Helm accepts and other tools refuse.
  for (const [error] of documents.map(({ errors }) => errors)) if (error) throw error;
  return documents.map((document) => document.toJS()).filter(Boolean);
}

/** The objects of a release `quotes` in the namespace `market`. */
export const renderChart = (chart, values, ...more) => objects(tool("helm", "template", "quotes", chart, "--namespace=market", `--values=${values}`, ...more));
export const render = (values, ...more) => renderChart(CHART, values, ...more);

/** The objects of a folder of plain manifests. */
export const build = (folder, root = ROOT) => objects(tool("kustomize", "build", join(root, "k8s", folder)));

/** Violations of the schemas of all supported versions of Kubernetes. */
export function complaints(objects) {
  return RELEASES.flatMap((release) => {
    const schemas = join(TOOLS, "schemas", release, "{{.Group}}/{{.ResourceKind}}_{{.ResourceAPIVersion}}.json");
    const input = objects.map((object) => JSON.stringify(object)).join("\n---\n");
    const { stdout, stderr } = spawnSync(join(TOOLS, "kubeconform"), ["-strict", "-schema-location", schemas], { input, encoding: "utf8" });
    return `${stdout}${stderr}`.split("\n").filter(Boolean).map((line) => `${release}: ${line}`);
  });
}

/** All pods, including those of Deployments and StatefulSets, by the name of the object that creates them. */
export function podsOf(objects) {
  const pods = objects.filter(({ kind }) => kind === "Pod");
  const made = objects.filter(({ kind }) => kind === "Deployment" || kind === "StatefulSet").map(({ metadata, spec: { template, volumeClaimTemplates = [] } }) => {
    // Kubernetes adds a volume for each claim.
    const claims = volumeClaimTemplates.map(({ metadata: { name } }) => ({ name, persistentVolumeClaim: { claimName: `${name}-${metadata.name}-0` } }));
    const spec = { ...template.spec, volumes: [...template.spec.volumes, ...claims] };
    return { metadata: { ...template.metadata, name: metadata.name, namespace: metadata.namespace }, spec };
  });
  return [...made, ...pods];
}
