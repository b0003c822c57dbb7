"use client";

import { useCallback, useSyncExternalStore } from "react";
import { CONNECTING, type Live, type LiveState } from "./live.js";

/** The components that render in the next frame. */
const due = new Set<() => void>();

function renderDue(): void {
  const renders = [...due];
  due.clear();
  for (const render of renders) render();
}

function schedule(render: () => void): void {
  if (due.size === 0) (globalThis.requestAnimationFrame ?? setTimeout)(renderDue);
  due.add(render);
}

/** The state of a `Live`. The component renders at most once per frame. On a server, the status is `connecting`. */
export function useLive<T>(live: Live<T>): LiveState<T> {
  const subscribe = useCallback(
    (render: () => void) => {
      const stop = live.subscribe(() => schedule(render));
      return () => {
        stop();
        due.delete(render);
      };
    },
    [live],
  );
  return useSyncExternalStore(subscribe, live.get, () => CONNECTING);
}
