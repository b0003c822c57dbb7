// CPU time and memory, as Linux counts them.
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

/** The system counts CPU time in ticks of 10 ms. */
const TICKS = 100;

/** The CPU seconds that a process has used. */
export function cpuOf(pid) {
  const fields = readFileSync(`/proc/${pid}/stat`, "utf8").split(") ")[1].split(" ");
  return (Number(fields[11]) + Number(fields[12])) / TICKS;
}

/** The CPU seconds that all programs have used. */
function cpuOfAll() {
  const [user, nice, system, , , irq, softirq, steal] = readFileSync("/proc/stat", "utf8").split("\n")[0].split(/ +/).slice(1).map(Number);
  return (user + nice + system + irq + softirq + steal) / TICKS;
}

/** Measures how many cores are in use: by some processes, and by all others. */
export class Usage {
  constructor(...pids) {
    this.pids = pids;
    this.start = { at: performance.now(), all: cpuOfAll(), each: pids.map(cpuOf) };
  }

  read() {
    const seconds = (performance.now() - this.start.at) / 1000;
    const cpu = this.pids.map((pid, index) => cpuOf(pid) - this.start.each[index]);
    const own = cpu.reduce((sum, part) => sum + part, 0);
    return { seconds, cpu, others: Math.max(0, (cpuOfAll() - this.start.all - own) / seconds) };
  }
}

/** Waits, and returns the resident memory of an idle server in bytes. */
export async function memoryAfter(seconds, { pid, collects }) {
  await sleep(seconds * 1000);
  for (let time = 0; time < 3 && collects; time++) {
    process.kill(pid, "SIGUSR2");
    await sleep(1000);
  }
  return Number(readFileSync(`/proc/${pid}/status`, "utf8").match(/VmRSS:\s+(\d+)/)[1]) * 1024;
}

/** Binds a process to some cores. Its later children inherit that. */
export function pin(pid, cores) {
  execFileSync("taskset", ["-a", "-p", "-c", cores, String(pid)], { stdio: "ignore" });
}

export const median = (values) => quantile(values, 0.5);

export function quantile(values, part) {
  const sorted = Float64Array.from(values).sort();
  return sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * part))];
}
