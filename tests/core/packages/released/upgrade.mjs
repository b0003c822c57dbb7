// The changelog's upgrade steps for the tests of releases, which get this module through their harness. Their programs
// stay unchanged. The harness itself lets visitors read, adds the rules for rooms, and chooses the data directory.
import { Server, mint as mintExactly } from "../../../support/js/server.mjs";

const REMOVED_SETTINGS = /^exchange_day = .*$/gm;

/** Without an edition, a session limit used to count connections. The operator now says so. */
const SESSION_COUNT = ["--set", "sessions.count=connections"];

const start = Server.start;
Server.start = (settings = "", args = [], ...rest) => {
  const hasCount = /edition = 2027|\bcount\s*=/.test([settings, ...args].join("\n"));
  return start(settings.replace(REMOVED_SETTINGS, ""), hasCount ? args : [...SESSION_COUNT, ...args], ...rest);
};

/** The issuer of tokens now states what a token without `allow` used to get. */
export const mint = (claims, secret) => mintExactly({ allow: ["*"], ...claims }, secret);

/** Skips the tests that start a server older than the last release. */
export const needsRelease = (name) => ({ skip: `needs ${name}, a server that is no longer supported` });
