// Certificates and passwords for the brokers and their clients.
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { run, temporaryFolder } from "../../support/js/harness.mjs";

export const PASSWORD = "the-password-of-the-tests";

const folder = temporaryFolder();
const file = (name) => join(folder, name);

async function certificate(name, ...extensions) {
  const pair = { cert: file(`${name}.crt`), key: file(`${name}.key`) };
  const key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", pair.key];
  await run("openssl", ["req", "-x509", ...key, "-subj", `/CN=${name}`, "-days", "2", "-out", pair.cert, ...extensions]);
  return pair;
}

const authority = await certificate("authority");
const signed = ["-CA", authority.cert, "-CAkey", authority.key, "-addext", "basicConstraints=CA:FALSE"];

/** The paths of all files. */
export const FILES = {
  ca: authority.cert,
  otherCa: (await certificate("other-authority")).cert,
  server: await certificate("server", ...signed, "-addext", "subjectAltName=IP:127.0.0.1,DNS:localhost"),
  client: await certificate("client", ...signed),
  serverBundle: file("server.pem"),
  password: file("password"),
  wrongPassword: file("wrong-password"),
};
writeFileSync(FILES.serverBundle, readFileSync(FILES.server.key, "utf8") + readFileSync(FILES.server.cert, "utf8"));
writeFileSync(FILES.password, `${PASSWORD}\n`);
writeFileSync(FILES.wrongPassword, "another-password\n");

/** The settings of a feed or a sink for the protected port of a broker. */
export function protectedConnection(broker, { username = "tickwire", password = FILES.password, ca = FILES.ca } = {}) {
  return `kind = "${broker.kind}"
servers = ["${broker.protectedServer}"]
username = "${username}"
password_file = "${password}"
tls = { ca = "${ca}", cert = "${FILES.client.cert}", key = "${FILES.client.key}" }`;
}
