// The end of the app whose beginning is the programs of the README.
import { StrictMode } from "react";
import { createRoot } from "react-dom/client";

const root = createRoot(document.getElementById("app")!);
root.render(<StrictMode>{Array.from({ length: 100 }, (_, key) => <Price key={key} symbol="GBPUSD" />)}</StrictMode>);
Object.assign(globalThis, { stop, onLogin, onLogout, unmount: () => root.unmount() });

declare global {
  var TradingView: { widget: new (options: object) => { activeChart(): { resetData(): void } } };
}
