// The tests of the packages' public interface in each release. Add an entry with each release.
//
// folder   what the paths of `tests` and `long` are relative to, unless they begin with a slash
// tests    each test file, with the programs and cases that it runs
// long     the test files that only `make test-faults` runs, as it does all those of earlier releases
// harness  the modules that the release had in place of those in tests/support/js
export const RELEASED_TESTS = {
  "0.5.0": {
    folder: "tests/packages",
    // This folder no longer exists, so its tests always run, whatever their programs are.
    tests: { "browser.test.mjs": [], "cases.test.mjs": [], "python.test.mjs": [], "typescript.test.mjs": [] },
    long: ["recorded.test.mjs"],
    harness: {
      "tests/clients/browser.mjs": "browser.mjs",
      "tests/clients/eventually.mjs": "harness.mjs",
      "tests/clients/server.mjs": "harness.mjs",
      "tests/logic/nodes.mjs": "harness.mjs",
      "tests/streams/programs.mjs": "harness.mjs",
    },
  },
  "0.6.0": {
    folder: "tests/core/packages",
    tests: {
      "browser.test.mjs": ["app", "/README.md", "/clients/typescript/README.md", "/docs/watchlists.md"],
      "cases.test.mjs": ["python/cases.py", "/clients/cases.json"],
      "delay.test.mjs": ["python/slow_reader.py"],
      "python-watchlists.test.mjs": ["python/watchlists.py"],
      "python.test.mjs": ["python/checks.py", "/clients/python/README.md", "/clients/python/examples", "/docs/api.md"],
      "typescript-lists.test.mjs": [],
      "typescript.test.mjs": [],
      "users.test.mjs": ["python/users.py"],
      "../licensing/clients-packages.test.mjs": ["../licensing/clients-reader.py"],
    },
    long: ["recorded.test.mjs", "../watchlists/packages.test.mjs"],
    harness: {},
  },
  "0.7.0": {
    folder: "tests/core/packages",
    tests: {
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
    },
    long: [
      "chain.test.mjs",
      "python-ecosystem.test.mjs",
      "react-native.test.mjs",
      "recorded.test.mjs",
      "typescript-ecosystem.test.mjs",
      "../watchlists/packages.test.mjs",
    ],
    harness: {},
  },
};
