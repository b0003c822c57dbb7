// Writes the schemas of Kubernetes objects for kubeconform: GROUP/KIND_VERSION.json in OUT/RELEASE. Usage: node schemas.mjs OUT. The API definitions
// are downloaded as Go modules from the module proxy.
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { parse } from "yaml";
import { definitions, moduleDir } from "./modules.mjs";
import { RELEASES } from "./releases.mjs";

// Refuses unknown fields, as the API server does. JSON Schema would allow them.
function strict(schema) {
  if (Array.isArray(schema)) return schema.map(strict);
  if (schema === null || typeof schema !== "object") return schema;
  if (schema["x-kubernetes-int-or-string"] || schema.format === "int-or-string") return { type: ["integer", "string"] };
  const out = Object.fromEntries(Object.entries(schema).filter(([key]) => key !== "description").map(([key, value]) => [key, key === "properties" ? Object.fromEntries(Object.entries(value).map(([name, of]) => [name, strict(of)])) : strict(value)]));
  if (out.properties && !("additionalProperties" in out) && !out["x-kubernetes-preserve-unknown-fields"]) out.additionalProperties = false;
  return out;
}

function write(out, { group, kind, version }, schema) {
  // If there is no group, kubeconform uses the version instead.
  const file = join(out, group || version, `${kind}_${version}.json`.toLowerCase());
  mkdirSync(dirname(file), { recursive: true });
  writeFileSync(file, JSON.stringify(schema));
}

// Collects the definitions that a schema refers to, directly or indirectly.
function gather(schema, all, found = {}) {
  for (const [, name] of JSON.stringify(schema).matchAll(/"#\/definitions\/([^"]+)"/g)) {
    if (name in found) continue;
    found[name] = all[name];
    gather(all[name], all, found);
  }
  return found;
}

function builtIn(out, release) {
  const { definitions } = JSON.parse(readFileSync(join(moduleDir(`k8s.io/kubernetes@${release}`), "api/openapi-spec/swagger.json")));
  const all = strict(definitions);
  // Quantities may also be numbers: `cpu: 1`.
  all["io.k8s.apimachinery.pkg.api.resource.Quantity"] = { type: ["string", "number"] };
  for (const schema of Object.values(all)) {
    const kinds = schema["x-kubernetes-group-version-kind"] ?? [];
    if (kinds.length !== 1 || !schema.properties?.metadata) continue;
    write(out, kinds[0], { ...schema, definitions: gather(schema, all) });
  }
}

function custom(out) {
  for (const file of definitions()) {
    const { group, names: { kind }, versions } = parse(readFileSync(file, "utf8")).spec;
    for (const { name: version, schema } of versions) {
      const root = strict(schema.openAPIV3Schema);
      root.properties.metadata = { type: "object" };
      write(out, { group, kind, version }, root);
    }
  }
}

for (const release of RELEASES) {
  const out = join(process.argv[2], release);
  builtIn(out, release);
  custom(out);
}
