/** The form for a client token. The token stays in the storage of this tab, and the page loads again to use it. */

import { BASE_PATH } from "./base";

/** Servers below different paths of a host share the storage, but must not get each other's tokens. */
const KEY = `tickwire.token${BASE_PATH}`;

export interface SignInElements {
  readonly button: HTMLButtonElement;
  readonly form: HTMLFormElement;
  readonly reason: HTMLElement;
  readonly field: HTMLInputElement;
}

/** The token in a pasted text, which may be the whole value of a header. `null` if a header cannot carry it. */
export function parseToken(text: string): string | null {
  const token = text.trim().replace(/^Bearer\s+/i, "").replace(/\s+/g, "");
  return /^[!-~]+$/.test(token) ? token : null;
}

export class SignIn {
  /** The token in the address, or the one that the user has entered. */
  readonly token: string | null;
  readonly #elements: SignInElements;
  #isDemanded = false;

  constructor(elements: SignInElements) {
    this.#elements = elements;
    this.token = parseToken(new URLSearchParams(location.search).get("token") ?? readSaved());
    const { button, form, field } = elements;
    button.textContent = this.token === null ? "Sign in" : "Sign out";
    button.addEventListener("click", () => {
      if (this.token !== null) this.#reloadWith(null);
      else if (form.hidden) this.#show();
      else form.hidden = true;
    });
    form.addEventListener("submit", (event) => {
      event.preventDefault();
      const token = parseToken(field.value);
      if (token === null) this.#explain("This is not a token: a token has only ASCII letters, digits and punctuation.");
      else this.#reloadWith(token);
    });
  }

  /** Shows the form because the server has refused a request with this message. */
  demand(message: string): void {
    if (this.#isDemanded) return;
    this.#isDemanded = true;
    this.#elements.button.hidden = this.token === null;
    this.#explain(this.token === null ? "This server shows its prices only with a token." : `The token was refused. ${message}`);
    this.#show();
  }

  /** Hides a demanded form, because the server answers again. */
  withdraw(): void {
    if (this.#isDemanded) this.#elements.form.hidden = true;
    this.#elements.button.hidden = false;
    this.#isDemanded = false;
  }

  #show(): void {
    this.#elements.form.hidden = false;
    this.#elements.field.focus();
  }

  #explain(text: string): void {
    this.#elements.reason.textContent = text;
  }

  #reloadWith(token: string | null): void {
    if (!save(token) && token !== null) {
      this.#explain("The browser does not let this page keep a token. Allow site data for it, or add ?token= to its address.");
      return;
    }
    const address = new URL(location.href);
    address.searchParams.delete("token");
    history.replaceState(null, "", address);
    location.reload();
  }
}

function readSaved(): string {
  try {
    return sessionStorage.getItem(KEY) ?? "";
  } catch {
    return "";
  }
}

/** Returns `false` if the user has disabled the storage. */
function save(token: string | null): boolean {
  try {
    if (token === null) sessionStorage.removeItem(KEY);
    else sessionStorage.setItem(KEY, token);
    return true;
  } catch {
    return false;
  }
}
