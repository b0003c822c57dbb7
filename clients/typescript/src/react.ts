"use client";

import { useCallback, useSyncExternalStore } from "react";
import { soon } from "./clock.js";
import { CONNECTING, type Live, type LiveState } from "./live.js";

/** Frames can stop at any time, for example in an iframe that is scrolled out of view. */
const FRAME_TIMEOUT_MS = 250;

/** The components that render in the next frame. */
const due = new Set<() => void>();
let isFrameRequested = false;
let isTaskRequested = false;
let frameTimer: ReturnType<typeof setTimeout> | undefined;

function renderDue(): void {
  const renders = [...due];
  due.clear();
  isTaskRequested = false;
  clearTimeout(frameTimer);
  frameTimer = undefined;
  for (const render of renders) render();
}

function renderFrame(): void {
  isFrameRequested = false;
  renderDue();
}

function schedule(render: () => void): void {
  due.add(render);
  if (globalThis.document?.hidden || !globalThis.requestAnimationFrame) {
    if (!isTaskRequested) soon(renderDue);
    isTaskRequested = true;
    return;
  }
  frameTimer ??= setTimeout(renderDue, FRAME_TIMEOUT_MS);
  if (isFrameRequested) return;
  isFrameRequested = true;
  requestAnimationFrame(renderFrame);
}

/** The state of a `Live`. The component renders at most once per frame, and also in a hidden tab. On a server, the status is `connecting`. */
export function useLive<T>(live: Live<T>): LiveState<T>;
/** Without a `Live`, the hook subscribes to nothing, and stays `connecting`. */
export function useLive<T>(live: Live<T> | null | undefined): LiveState<T>;
export function useLive<T>(live: Live<T> | null | undefined): LiveState<T> {
  const subscribe = useCallback(
    (render: () => void) => {
      const stop = live?.subscribe(() => schedule(render));
      return () => {
        stop?.();
        due.delete(render);
      };
    },
    [live],
  );
  return useSyncExternalStore(subscribe, () => live?.get() ?? CONNECTING, () => CONNECTING);
}
