/** Long polling that says, like a WebSocket, which limit has closed it. */

import { LongPoll } from "phoenix";
import { SESSION_LIMIT } from "./error.js";

export const LIMIT_CLOSE_CODE = 4409;
export const MESSAGE_RATE = "message_rate";

const POLICY_CLOSE_CODE = 1008;
const SESSION_GONE = 410;

type OnResponse = (response: { readonly status?: number; readonly reason?: string } | null) => void;

/** The parts of phoenix.js that its type definitions lack. */
interface Internals {
  /** The arguments between the body and the callback differ between versions. */
  ajax(method: string, headers: unknown, body: unknown, ...rest: [...unknown[], OnResponse]): void;
  close(code: number, reason: string): void;
}

export class Polling extends (LongPoll as unknown as new () => Internals) {
  /** Whether a request with several joins is unanswered. */
  #isJoining = false;

  override ajax(method: string, headers: unknown, body: unknown, ...rest: [...unknown[], OnResponse]): void {
    const onResponse = rest.pop() as OnResponse;
    const isPost = method === "POST";
    if (isPost) this.#isJoining = String(body).split('"phx_join"').length > 2;

    super.ajax(method, headers, body, ...rest, (response) => {
      // phoenix.js would report only the status 403, which an expired token has too.
      if (response?.reason === SESSION_LIMIT.code) return this.close(LIMIT_CLOSE_CODE, response.reason);
      // The server gives no reason when too many messages end a session.
      if (response?.status === SESSION_GONE && this.#isJoining) return this.close(POLICY_CLOSE_CODE, MESSAGE_RATE);

      if (isPost) this.#isJoining = false;
      onResponse(response);
    });
  }
}
