/** Long polling that closes like a WebSocket after `session_limit`. phoenix.js reports only the status 403, which an expired token has too. */

import { LongPoll } from "phoenix";
import { SESSION_LIMIT } from "./error.js";

export const LIMIT_CLOSE_CODE = 4409;

type OnResponse = (response: { readonly reason?: string } | null) => void;

/** The parts of phoenix.js that its type definitions lack. */
interface Internals {
  ajax(method: string, headers: unknown, body: unknown, onTimeout: unknown, onResponse: OnResponse): void;
  close(code: number, reason: string): void;
}

export class Polling extends (LongPoll as unknown as new () => Internals) {
  override ajax(method: string, headers: unknown, body: unknown, onTimeout: unknown, onResponse: OnResponse): void {
    super.ajax(method, headers, body, onTimeout, (response) => {
      if (response?.reason === SESSION_LIMIT.code) this.close(LIMIT_CLOSE_CODE, response.reason);
      else onResponse(response);
    });
  }
}
