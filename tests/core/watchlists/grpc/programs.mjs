// Runs the examples in Go and Java, which tests/tools/install/grpc-examples has built.
import { spawn } from "node:child_process";
import { renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { JAVA_OPTIONS, TOOLS, fileWith, killAtExit, until } from "../../../support/js/harness.mjs";

const COMMANDS = {
  go: ["./watchlist"],
  java: ["java", ...JAVA_OPTIONS, "--enable-native-access=ALL-UNNAMED", "-cp", "target/classes:target/dependency/*", "Watch"],
};

const entryOf = ({ live, values: { number: _, symbol, ...row } }) => [symbol, { live, ...row }];

/** Both examples with the same arguments. Each of `programs` has its latest `table`, `errors` and an exit `code`. */
export class Examples {
  #tokenFile;

  /** `onTable` gets each table, as an object of rows by their symbols, and its program. */
  constructor(t, { port, caFile, token, fields, symbols, onTable = () => {} }) {
    this.#tokenFile = fileWith("token", `${token}\n`);
    const args = [`127.0.0.1:${port}`, caFile, this.#tokenFile, fields.join(","), ...symbols];

    this.programs = Object.entries(COMMANDS).map(([name, [command, ...options]]) => {
      const child = spawn(command, [...options, ...args], { cwd: join(TOOLS, "grpc-examples/examples", name) });
      killAtExit(child);
      t.after(() => child.kill("SIGKILL"));

      const program = { name, table: {}, errors: "" };
      child.on("close", (code) => (program.code = code));
      child.stderr.on("data", (chunk) => (program.errors += chunk));
      createInterface(child.stdout).on("line", (line) => {
        program.table = Object.fromEntries(JSON.parse(line).map(entryOf));
        onTable(program.table, program);
      });
      return program;
    });
  }

  setToken(token) {
    writeFileSync(`${this.#tokenFile}.new`, token);
    renameSync(`${this.#tokenFile}.new`, this.#tokenFile);
  }

  forgetErrors() {
    for (const program of this.programs) program.errors = "";
  }

  /** Waits until `check` is true for both programs. */
  async until(what, check) {
    await until(what, () => this.programs.every(check)).catch((error) => {
      const states = this.programs.map(({ name, code, errors }) => `\n${name} (exit code ${code}): ${errors}`);
      throw new Error(error.message + states.join(""));
    });
  }
}
