// Exports tick logs and reads the files with DuckDB.
import { PYTHON, TICKWIRE, run, temporaryFolder } from "../../support/js/harness.mjs";

/** Runs a command with `--json`, and returns its report with the exit code. */
export async function report(...args) {
  const { stdout, stderr, code = 0 } = await run(TICKWIRE, [...args, "--json"]).catch((failure) => failure);
  if (!stdout) throw new Error(`tickwire ${args[0]} ended with ${code}: ${stderr}`);
  return { ...JSON.parse(stdout), code };
}

/** Exports logs to a new folder. The report also has this `target`. */
export async function exportLogs(...logs) {
  const target = temporaryFolder();
  return { ...(await report("export", ...logs, "--to", target)), target };
}

/** The rows of a query as lists. It runs in the folder of an export. */
export async function query(target, sql) {
  const script = "import duckdb, json, sys; print(json.dumps(duckdb.sql(sys.argv[1]).fetchall()))";
  return JSON.parse((await run(PYTHON, ["-c", script, sql], { cwd: target })).stdout);
}
