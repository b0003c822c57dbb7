/** A choice between some buttons. The Tab key stops at one of them, and the arrow keys choose among them. */

export interface Choices<T> {
  /** The start of the buttons' test ids. */
  readonly name: string;
  readonly values: readonly T[];
  /** The texts that differ from their values. */
  readonly labels?: Readonly<Record<string, string>>;
}

export class RadioButtons<T extends string> {
  readonly #buttons: readonly HTMLButtonElement[];

  /** Calls `chosen` when the user chooses a value. */
  constructor(group: HTMLElement, { name, values, labels }: Choices<T>, chosen: (value: T) => void) {
    this.#buttons = values.map((value) => {
      const button = document.createElement("button");
      button.type = "button";
      button.value = value;
      button.textContent = labels?.[value] ?? value;
      button.dataset.testid = `${name}-${value}`;
      button.setAttribute("role", "radio");
      button.addEventListener("click", () => chosen(value));
      // A click leaves the focus where it is. On this button, the arrow keys would stop moving through rows and candles.
      button.addEventListener("mousedown", (event) => event.preventDefault());
      return button;
    });
    group.append(...this.#buttons);
    group.addEventListener("keydown", (event) => this.#onKey(event));
  }

  /** Shows only these values. */
  offer(values: readonly T[]): void {
    for (const button of this.#buttons) button.hidden = !values.includes(button.value as T);
  }

  /** Chooses a value as the user would. */
  choose(value: T): void {
    this.#buttons.find((button) => button.value === value)?.click();
  }

  /** Marks the chosen value. */
  mark(value: T | undefined): void {
    for (const button of this.#buttons) {
      const isChosen = button.value === value;
      button.setAttribute("aria-checked", String(isChosen));
      button.tabIndex = isChosen ? 0 : -1;
    }
  }

  #onKey(event: KeyboardEvent): void {
    if (event.altKey || event.ctrlKey || event.metaKey) return;
    const step = { ArrowLeft: -1, ArrowUp: -1, ArrowRight: 1, ArrowDown: 1 }[event.key];
    if (step === undefined) return;
    event.preventDefault();
    const offered = this.#buttons.filter((button) => !button.hidden);
    const next = offered[offered.findIndex((button) => button === event.target) + step];
    next?.focus();
    next?.click();
  }
}
