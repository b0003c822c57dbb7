/** The optional tools of the list. They are loaded on first use, so that the page itself stays small. */

export { Diagnostics } from "./diagnostics";
export { Sorting } from "./sorting";
