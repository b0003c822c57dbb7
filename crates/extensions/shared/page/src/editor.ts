import { keymap } from "@codemirror/view";
import { EditorView, minimalSetup } from "codemirror";
import { yCollab, yUndoManagerKeymap } from "y-codemirror.next";
import { WebsocketProvider } from "y-websocket";
import { Doc } from "yjs";

const doc = new Doc();
const text = doc.getText("text");
const server = `${location.origin.replace("http", "ws")}/yjs`;
const provider = new WebsocketProvider(server, "example-editor", doc);

// The others see the cursor of this visitor in this colour, with this name.
const hue = Math.floor(Math.random() * 360);
const [color, colorLight] = [`hsl(${hue} 70% 45%)`, `hsl(${hue} 70% 45% / 0.25)`];
provider.awareness.setLocalStateField("user", { name: `Guest ${hue}`, color, colorLight });

const status = document.querySelector<HTMLElement>("#connection")!;
provider.on("status", ({ status: state }) => {
  status.dataset.state = status.textContent = state === "connected" ? "live" : "connecting";
});

// The editor needs no inline styles in a shadow root. The Content-Security-Policy forbids them.
const root = document.querySelector("#editor")!.attachShadow({ mode: "open" });
const theme = EditorView.theme({
  "&": { minHeight: "300px" },
  ".cm-content": { padding: "14px" },
  ".cm-cursor": { borderLeftColor: "currentColor" },
});
const label = EditorView.contentAttributes.of({ "aria-label": "Shared text" });
const collaboration = [yCollab(text, provider.awareness), keymap.of(yUndoManagerKeymap)];
new EditorView({
  parent: root,
  root,
  extensions: [collaboration, minimalSetup, EditorView.lineWrapping, theme, label],
});
