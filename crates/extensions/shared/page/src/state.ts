/** A change of the records of a topic such as `state:example-board`. */
export interface Change<T> {
  readonly reset?: boolean;
  readonly put?: Readonly<Record<string, T>>;
  readonly patch?: Readonly<Record<string, object>>;
  readonly drop?: readonly string[];
}

/** Applies a change to the records, and returns the keys of all records that it names. */
export function applyChange<T>(records: Map<string, T>, change: Change<T>): Set<string> {
  const { reset = false, put = {}, patch = {}, drop = [] } = change;
  const old = reset ? records.keys() : [];
  const keys = new Set([...old, ...drop, ...Object.keys(put), ...Object.keys(patch)]);
  if (reset) records.clear();
  for (const key of drop) records.delete(key);
  for (const [key, record] of Object.entries(put)) records.set(key, record);
  for (const [key, fields] of Object.entries(patch)) {
    const record: Record<string, unknown> = { ...records.get(key), ...fields };
    const removed = Object.entries(fields).filter(([, value]) => value === null);
    for (const [field] of removed) delete record[field];
    records.set(key, record as T);
  }
  return keys;
}
