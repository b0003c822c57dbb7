// One bash process that keeps its variables, functions and background jobs between steps, like the reader's terminal.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { eventually } from "../../../support/js/eventually.mjs";

export class Shell {
  #process;
  #output = "";

  constructor(cwd, env) {
    // The shell leads a process group, which includes everything that it starts.
    this.#process = spawn("bash", [], { cwd, env, detached: true, stdio: ["pipe", "pipe", "inherit"] });
    this.#process.stdout.setEncoding("utf8").on("data", (text) => (this.#output += text));
    // `wait` returns the status of the job that was killed, which is no failure of the step.
    this.#process.stdin.write(`exec 2>&1; set -o pipefail; trap '[[ $BASH_COMMAND == wait* ]] || step_failed=1' ERR\n`);
    process.prependListener("exit", () => this.kill());
    for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => process.exit(1));
  }

  /** Returns what the commands print, and whether any of them failed. */
  async run(commands) {
    this.#output = "";
    this.#process.stdin.write(`step_failed=0; {\n${commands}\n} </dev/null; echo "end of step: $step_failed"\n`);
    const [, output, failed] = await eventually(() => this.#output.match(/^([^]*)end of step: (\d)\n/), {
      what: commands,
      within: 120_000,
      detail: () => this.#output,
      stop: () => this.#process.exitCode !== null,
    });
    return { output, failed: failed === "1" };
  }

  /** Ends the shell, and returns whether it left a process behind. */
  async exit() {
    this.#process.stdin.end();
    await once(this.#process, "exit");
    return this.kill();
  }

  /** Kills the shell and all that it started. Returns whether any process was running. */
  kill() {
    try {
      return process.kill(-this.#process.pid, "SIGKILL");
    } catch (error) {
      if (error.code !== "ESRCH") throw error;
      return false;
    }
  }
}
