export class TickwireError extends Error {
  override readonly name = "TickwireError";
  /** The server's code, or one of those in the README. */
  declare readonly code: string;
  /** The status of the answer to a request. */
  declare readonly httpStatus: number | undefined;

  constructor(code: string, message: string, httpStatus?: number) {
    super(message);
    this.code = code;
    this.httpStatus = httpStatus;
  }
}

export const SOCKET_FULL = "too many channels joined";
export const SESSION_LIMIT = new TickwireError("session_limit", "The user has too many connections.");

export function refusal(name: string, code: string, detail = code): TickwireError {
  return new TickwireError(code, `The server refused ${name}: ${detail}`);
}

export function noQuote(name: string): TickwireError {
  return new TickwireError("unknown_symbol", `The server has no quote for ${name}. Check the symbol.`);
}

/** Whether the same request will fail again. */
export function isRefusal({ httpStatus = 500 }: TickwireError): boolean {
  return httpStatus < 500 && httpStatus !== 408 && httpStatus !== 429;
}

/** Calls a function of the application. Its error must not stop other listeners. */
export function guarded<T>(listener: (value: T) => void, value: T): void {
  try {
    listener(value);
  } catch (error) {
    console.error(error);
  }
}

/** Listeners that are added or removed in the meantime are left out. */
export function callEach<L>(listeners: ReadonlySet<L>, call: (listener: L) => void): void {
  for (const listener of new Set(listeners)) if (listeners.has(listener)) guarded(call, listener);
}
