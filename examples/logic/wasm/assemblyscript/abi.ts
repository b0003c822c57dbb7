// Moves text between the node and the module. This file is the same for every script.
import { tw_read } from "./env";

/** Holds the call, and then its result. The garbage collector would free it if only the node had its address. */
let buffer = new ArrayBuffer(0);

export function tw_alloc(length: i32): usize {
  // The minimal runtime collects only on request, and that is only safe between calls.
  __collect();
  buffer = new ArrayBuffer(length);
  return addressOf(buffer);
}

export function readCall(address: usize, length: i32): string {
  return String.UTF8.decodeUnsafe(address, length);
}

/** Returns the value that `tw_call` must return. */
export function writeResult(json: string): u64 {
  buffer = String.UTF8.encode(json);
  return (u64(addressOf(buffer)) << 32) | u64(buffer.byteLength);
}

/** The JSON of a record, or "" if there is none. */
export function readRecord(state: string, key: string): string {
  const stateBytes = String.UTF8.encode(state);
  const keyBytes = String.UTF8.encode(key);
  const length = readInto(new ArrayBuffer(0), stateBytes, keyBytes);
  if (length < 0) return "";
  const record = new ArrayBuffer(length);
  readInto(record, stateBytes, keyBytes);
  return String.UTF8.decode(record);
}

function readInto(out: ArrayBuffer, state: ArrayBuffer, key: ArrayBuffer): i32 {
  return tw_read(addressOf(state), state.byteLength, addressOf(key), key.byteLength, addressOf(out), out.byteLength);
}

function addressOf(bytes: ArrayBuffer): usize {
  return changetype<usize>(bytes);
}
