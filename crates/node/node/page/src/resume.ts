/**
 * Combines the replies to the joins after an interruption.
 *
 * A summary starts when all channels must join again. It only counts joins that asked to resume.
 */

export interface RejoinSummary {
  readonly resumed: number;
  readonly snapshots: number;
  /** Missed updates that the replies contained. */
  readonly missed: number;
}

export const EMPTY_SUMMARY: RejoinSummary = { resumed: 0, snapshots: 0, missed: 0 };

export function withReply(summary: RejoinSummary, recovered: boolean, missed: number): RejoinSummary {
  return recovered
    ? { ...summary, resumed: summary.resumed + 1, missed: summary.missed + missed }
    : { ...summary, snapshots: summary.snapshots + 1 };
}

/** Whether all channels have resumed so far, or `null` without a reply. */
export function isRecovered(summary: RejoinSummary): boolean | null {
  return summary.resumed + summary.snapshots === 0 ? null : summary.snapshots === 0;
}

export function describe(summary: RejoinSummary): string {
  const joins = summary.resumed + summary.snapshots;
  switch (isRecovered(summary)) {
    case null:
      return "";
    case true:
      return `resumed, ${summary.missed} missed`;
    case false:
      return summary.resumed === 0 ? "snapshot" : `snapshot for ${summary.snapshots} of ${joins}`;
  }
}
