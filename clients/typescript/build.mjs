// Builds what the package contains: ES modules, the same as CommonJS, and the project's licences.
import { execSync } from "node:child_process";
import { copyFileSync, readFileSync, rmSync, writeFileSync } from "node:fs";

rmSync("dist", { recursive: true, force: true });
execSync("tsc", { stdio: "inherit" });
execSync("tsc --module commonjs --verbatimModuleSyntax false --outDir dist/cjs", { stdio: "inherit" });
writeFileSync("dist/cjs/package.json", '{ "type": "commonjs" }\n');

// With this marker, neither the type that Vue's `ref` gives a client nor that of the other build would be a `Tickwire`.
for (const path of ["dist/tickwire.d.ts", "dist/cjs/tickwire.d.ts"]) {
  writeFileSync(path, readFileSync(path, "utf8").replace(/^ *#private;\n/m, ""));
}

// npm leaves out symbolic links.
for (const name of ["LICENSE-APACHE", "LICENSE-MIT"]) copyFileSync(`../../${name}`, name);
