// The assertions of released tests that cannot hold. docs/upgrades.md explains each case.
//
// The rest of such a test still runs. The assertion must occur exactly once in its file, and must fail.
const SIZE_LIMIT = {
  assertion: "assert.ok(bytes < 14 * 1024, `${bytes} bytes`)",
  reason: "With watchlists and an unchanged phoenix.js, an application exceeds 14 KiB. The limit is 24 KiB.",
};

export const EXCEPTIONS = [
  { release: "0.5.0", file: "tests/packages/browser.test.mjs", ...SIZE_LIMIT },
  { release: "0.6.0", file: "tests/core/packages/browser.test.mjs", ...SIZE_LIMIT },
];
