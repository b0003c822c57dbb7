import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { isIP } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

/** Creates a certificate for these names and addresses, its key, and the certificate of its authority, by their names in a Secret. */
export const certificate = (...names) => certificates(names)[0];

/** Like `certificate`, with one authority for several lists of names. */
export function certificates(...lists) {
  const folder = mkdtempSync(join(tmpdir(), "tickwire-certificate-"));
  const openssl = (...args) => execFileSync("openssl", args, { cwd: folder, stdio: ["ignore", "ignore", "pipe"] });
  const key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"];
  // Python trusts an authority only if it states the use of its key.
  const authority = ["-subj", "/CN=authority", "-addext", "keyUsage=keyCertSign"];
  openssl("req", "-x509", ...key, "-days", "2", ...authority, "-keyout", "ca.key", "-out", "ca.crt");
  const made = lists.map((names) => {
    openssl("req", "-new", ...key, "-subj", "/CN=node", "-keyout", "tls.key", "-out", "request");
    writeFileSync(join(folder, "names"), `subjectAltName=${names.map((name) => `${isIP(name) ? "IP" : "DNS"}:${name}`).join(",")}\nextendedKeyUsage=serverAuth,clientAuth\n`);
    openssl("x509", "-req", "-in", "request", "-CA", "ca.crt", "-CAkey", "ca.key", "-CAcreateserial", "-days", "2", "-extfile", "names", "-out", "tls.crt");
    return Object.fromEntries(["tls.crt", "tls.key", "ca.crt"].map((file) => [file, readFileSync(join(folder, file), "utf8")]));
  });
  rmSync(folder, { recursive: true });
  return made;
}
