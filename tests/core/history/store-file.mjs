// Finds the live bytes in the file of an embedded store, since damage in a free page would prove nothing.
// header.rs and page.rs in crates/core/store/src/embedded describe the format.
const BLOCK_BYTES = 4096;
const BRANCH = 2;
const JOURNAL_KEY_BYTES = 12;

/** The catalog of the last commit, and a function that walks a table. The file must fit into one region of redb. */
function readCatalog(file) {
  const commit = file[9] & 1 ? 192 : 64;
  const catalog = readTree(file, commit + 8);
  const readTable = (table, keyBytes) => {
    const position = catalog.keys.findIndex(({ start, end }) => file.toString("utf8", start, end) === table);
    return readTree(file, catalog.values[position].start + 10, keyBytes);
  };
  return { catalog, readTable };
}

const hasPrefix = (file, { start, end }, prefix) => file.toString("utf8", start, end).startsWith(prefix);

/** The ranges `{ start, end }` of each part in the last commit, without the blocks whose keys have `skippedPrefix`. */
export function liveRanges(file, skippedPrefix) {
  const { catalog, readTable } = readCatalog(file);
  const blocks = readTable("blocks");
  const journal = readTable("journal", JOURNAL_KEY_BYTES);

  const isKept = blocks.keys.map((key) => !hasPrefix(file, key, skippedPrefix));
  return {
    value: blocks.values.filter((_, index) => isKept[index]),
    key: blocks.keys.filter((_, index) => isKept[index]),
    index: [...blocks.branches, ...journal.branches, ...catalog.keys, ...catalog.values],
    journal: [...journal.keys, ...journal.values],
  };
}

/** The ranges of the compressed blocks whose first keys have a prefix, in the order of these keys. */
export function blockRanges(file, prefix) {
  const { keys, values } = readCatalog(file).readTable("blocks");
  return values.filter((_, index) => hasPrefix(file, keys[index], prefix));
}

/** Walks the tree whose page number is at the offset `link`. Without `keyBytes`, its keys differ in length. */
function readTree(file, link, keyBytes, tree = { branches: [], keys: [], values: [] }) {
  const page = locate(file, link);
  const count = file.readUInt16LE(page + 2);
  const keyListBytes = keyBytes ? 0 : 4 * count;
  const ranges = (list, first, width) => {
    const endOf = (index) => (width ? first + width * (index + 1) : page + file.readUInt32LE(list + 4 * index));
    const startOf = (index) => (index === 0 ? first : endOf(index - 1));
    return Array.from({ length: count }, (_, index) => ({ start: startOf(index), end: endOf(index) }));
  };

  if (file[page] === BRANCH) {
    const links = page + 8 + 16 * (count + 1);
    const keyList = links + 8 * (count + 1);
    tree.branches.push({ start: page, end: ranges(keyList, keyList + keyListBytes, keyBytes).at(-1).end });
    for (let child = links; child < keyList; child += 8) readTree(file, child, keyBytes, tree);
  } else {
    const valueList = page + 4 + keyListBytes;
    const keys = ranges(page + 4, valueList + 4 * count, keyBytes);
    tree.keys.push(...keys);
    tree.values.push(...ranges(valueList, keys.at(-1).end));
  }
  return tree;
}

function locate(file, link) {
  const reservedBlocks = file.readUInt32LE(16);
  const order = file[link + 7] >> 3;
  const block = (file.readUInt32LE(link) << order) & 0xf_ffff;
  return (1 + reservedBlocks + block) * BLOCK_BYTES;
}
