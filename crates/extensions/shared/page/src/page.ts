/** The parts that all examples have: the button for the theme, the address of the server, and the buttons that copy code. */

import { bindTheme } from "../../../../node/node/page/src/theme";

bindTheme(document.querySelector<HTMLButtonElement>("#theme")!, () => {});

for (const part of document.querySelectorAll(".origin")) part.textContent = location.origin;

for (const button of document.querySelectorAll<HTMLButtonElement>(".copy")) {
  // Browsers have no clipboard on pages without TLS, except on this machine.
  button.hidden = !navigator.clipboard;
  button.addEventListener("click", async () => {
    await navigator.clipboard.writeText(button.parentElement?.querySelector("code")?.textContent ?? "");
    button.textContent = "Copied";
    setTimeout(() => (button.textContent = "Copy"), 2000);
  });
}
