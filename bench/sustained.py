"""Reads a report of `tickwire bench ticker`, and exits with 0 if the server kept up with the rate in the argument."""

import json
import sys

P99_MAX_US = 50_000
ACCEPTED_SHARE_MIN = 0.99
UNCONFLATED_SHARE_MIN = 0.9


def main() -> int:
    rate = int(sys.argv[1])
    report = json.load(sys.stdin)
    ingest = report["ingest"]
    delivered = report["delivered"]
    p99_us = delivered["coverage"]["p99_us"]
    print(
        f"   {rate} quotes/s: {ingest['per_second']:.0f} accepted, p99 {p99_us / 1000:.1f} ms,",
        f"{delivered['share_unconflated']:.0%} not conflated, {delivered['behind']} behind",
        file=sys.stderr,
    )

    is_accepted = ingest["per_second"] >= ACCEPTED_SHARE_MIN * rate and ingest["rejected"] == 0
    is_delivered = delivered["failed"] == 0 and delivered["share_unconflated"] >= UNCONFLATED_SHARE_MIN
    is_complete = delivered["behind"] == 0
    return 0 if is_accepted and is_delivered and is_complete and p99_us < P99_MAX_US else 1


if __name__ == "__main__":
    sys.exit(main())
