// The tests of the packages' public interface in the last release. Bring these lists up to date with each release.

/** What the paths below are relative to, unless they begin with a slash. */
export const FOLDER = "tests/core/packages";

/** Each test file, with the programs and cases that it runs. */
export const TESTS = {
  "browser.test.mjs": ["app", "/README.md", "/clients/typescript/README.md", "/docs/watchlists.md"],
  "cases.test.mjs": ["python/cases.py", "/clients/cases.json"],
  "delay.test.mjs": ["python/slow_reader.py"],
  "python-watchlists.test.mjs": ["python/watchlists.py"],
  "python.test.mjs": ["python/checks.py", "/clients/python/README.md", "/clients/python/examples", "/docs/api.md"],
  "tickers.test.mjs": ["python/tickers.py"],
  "typescript-lists.test.mjs": [],
  "typescript.test.mjs": [],
  "users.test.mjs": ["python/users.py"],
  "../licensing/clients-packages.test.mjs": ["../licensing/clients-reader.py", "../licensing/versions-reader.py"],
};

/** The test files that only `make test-faults` runs. */
export const LONG_TESTS = [
  "chain.test.mjs",
  "python-ecosystem.test.mjs",
  "react-native.test.mjs",
  "recorded.test.mjs",
  "typescript-ecosystem.test.mjs",
  "../watchlists/packages.test.mjs",
];
