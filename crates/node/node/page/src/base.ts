/** Where the server is. A proxy can serve it below a path, so all addresses begin with that of the page. */

/** The path of the server, such as `/markets`. It is empty at the root of a host. */
export const BASE_PATH = globalThis.location?.pathname.replace(/\/+[^/]*$/, "") ?? "";
