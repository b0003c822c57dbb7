"""Writes crates/cli/hot-functions.txt from a profile of the benchmarks: hot_functions.py TICKWIRE. The binary must have its symbols."""

import os
import re
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
LOADS = {"ROWS": "ticker-cluster spread-cluster", "SERVERS": "tickwire tickwire-http", "RUNS": "1", "SECONDS_EACH": "6", "PIN": "1"}
SAMPLES_MIN = 4
BYTES_MAX = 1_500_000
# The name of a generic function includes its types. Instances that differ only after this many characters count as one.
NAME_LENGTH_MAX = 200


def pattern_of(symbol: str) -> str:
    """A pattern for the linker that matches the start of a symbol in every build."""
    name = symbol.partition(".")[0]
    if name.startswith("_R"):
        # Rust's names contain the hashes of crates, and back references whose offsets depend on the length of these hashes.
        name = re.sub(r"Cs[0-9A-Za-z]{8,11}_", "Cs*_", name)
        name = re.sub(r"B[0-9A-Za-z]{0,3}_", "B*_", name)
    return name[:NAME_LENGTH_MAX]


def output_fields(*command: str) -> list[list[str]]:
    return [line.split() for line in subprocess.check_output(command, text=True).splitlines()]


def sizes_of(binary: str) -> Counter[str]:
    sizes: Counter[str] = Counter()
    for fields in output_fields("nm", "--print-size", binary):
        if len(fields) == 4 and fields[2] in "tTW":
            sizes[pattern_of(fields[3])] += int(fields[1], 16)
    return sizes


def samples_of(binary: str) -> Counter[str]:
    """Only core 0 counts, because `tickwire bench` runs on another one."""
    samples: list[list[str]] = []
    with tempfile.TemporaryDirectory() as folder:
        profile = f"{folder}/profile"
        record = ["perf", "record", "--quiet", "--no-buildid-cache", "--sample-cpu", "--freq=10000", f"--output={profile}"]
        peers = [str(ROOT / "bench/bench-peers"), binary, folder, folder]
        day = [sys.executable, str(ROOT / "bench/bench_day.py"), binary, "--screens=500", "--seconds=10"]
        for load in peers, day:
            subprocess.run([*record, *load], env=os.environ | LOADS, check=True)
            samples += output_fields("perf", "script", f"--input={profile}", "--cpu=0", "--no-demangle", "--fields=ip,sym")
    return Counter(pattern_of(fields[1]) for fields in samples if len(fields) == 2)


def main(binary: str) -> None:
    sizes = sizes_of(binary)
    if not sizes:
        sys.exit(f"{binary} has no symbols; build it with CARGO_PROFILE_RELEASE_STRIP=debuginfo")
    density = {name: count / sizes[name] for name, count in samples_of(binary).items() if count >= SAMPLES_MIN and sizes[name]}
    lines, total = ["# Written by `make hot-functions`, in the order of their samples per byte."], 0
    for name in sorted(density, key=lambda name: -density[name]):
        total += sizes[name]
        if total <= BYTES_MAX:
            lines.append(name)
    (ROOT / "crates/cli/hot-functions.txt").write_text("\n".join(lines) + "\n")


if __name__ == "__main__":
    main(sys.argv[1])
