// How images reach a registry, and how users verify them. Signing needs GitHub, so the workflow and the manual are compared with what cosign documents.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import test from "node:test";
import { promisify } from "node:util";

const root = new URL("../../../", import.meta.url).pathname;
const read = (path) => readFileSync(join(root, path), "utf8");
const run = promisify(execFile);

/** A registry that accepts every upload, and lists the paths of the manifests. */
async function startRegistry(t) {
  const manifests = [];
  const server = createServer(async (request, response) => {
    await buffer(request);
    if (request.method === "PUT" && request.url.includes("/manifests/")) manifests.push(request.url);
    const status = { GET: 200, HEAD: 404, POST: 202, PATCH: 202, PUT: 201 }[request.method];
    response.writeHead(status, { location: "/v2/tickwire/blobs/uploads/1" }).end();
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  return { address: `127.0.0.1:${server.address().port}`, manifests };
}

test("the manual's command pushes the image with the engine that built it", async (t) => {
  const folder = mkdtempSync(join(tmpdir(), "tickwire-push-"));
  t.after(() => rmSync(folder, { recursive: true }));
  const registry = await startRegistry(t);
  writeFileSync(join(folder, "registries.conf"), `[[registry]]\nlocation = "${registry.address}"\ninsecure = true\n`);
  mkdirSync(join(folder, "image/amd64/var/lib/tickwire"), { recursive: true });
  writeFileSync(join(folder, "image/amd64/tickwire"), "");

  // Only the step that makes the image runs, because compiling takes minutes.
  const [command, tag] = read("docs/kubernetes.md").replaceAll("registry.example.com", registry.address).match(/^make image IMAGE=(\S+).*/m);
  const env = { ...process.env, CARGO_TARGET_DIR: folder, CONTAINERS_REGISTRIES_CONF: join(folder, "registries.conf") };
  t.after(() => run("podman", ["rmi", "--force", tag]));
  await run("bash", ["-ec", `${command} ARCH=amd64 --dry-run | grep ^deploy/build-image | bash -e`], { cwd: root, env });

  assert.deepEqual(registry.manifests, [`/v2/tickwire/manifests/${tag.split(":").at(-1)}`]);
  for (const page of readdirSync(join(root, "docs")).filter((name) => name.endsWith(".md"))) assert.doesNotMatch(read(`docs/${page}`), /^docker push/m, page);
});

test("the manual verifies an image against the repository, the workflow and the tag that signed it", () => {
  const [command] = read("docs/install.md").match(/^cosign verify [^`]+/m);
  const [, workflow] = command.match(/ --certificate-identity https:\/\/github\.com\/OWNER\/REPOSITORY\/(\S+)@refs\/tags\/vVERSION\s/);
  assert.match(command, / --certificate-oidc-issuer https:\/\/token\.actions\.githubusercontent\.com\s/);
  assert.match(read(workflow), /tags: \["v\*"\][^]*id-token: write[^]*cosign sign/);
});

test("each tool of the release workflow logs in before it pushes", () => {
  const workflow = read(".github/workflows/release.yml");
  for (const [login, push] of [["podman login", "make push-image"], ["helm registry login", "helm push"], ["cosign login", "cosign sign"]]) {
    assert.ok(workflow.slice(0, workflow.indexOf(push)).includes(`${login} ghcr.io`), login);
  }
});
