// Runs the commands of docs/backups.md.
import { readFileSync } from "node:fs";
import { dirname } from "node:path";
import { TICKWIRE, run, temporaryFolder } from "./programs.mjs";

const PAGE = readFileSync(new URL("../../../docs/backups.md", import.meta.url), "utf8");

/** The blocks of commands in a section, as functions that take variables. All run in the folder `cwd`. */
export function commandsOf(section, cwd = temporaryFolder()) {
  const [text] = PAGE.split(`\n## ${section}\n`)[1].split("\n## ");
  const env = { ...process.env, PATH: `${dirname(TICKWIRE)}:${process.env.PATH}` };
  return [...text.matchAll(/```sh\n(.*?)```/gs)].map(([, block]) => (variables) => run("bash", ["-ec", block], { cwd, env: { ...env, ...variables } }));
}
