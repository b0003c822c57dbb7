// The end of the app whose beginning is the manual's watchlist.
import { StrictMode, useState } from "react";
import { createRoot } from "react-dom/client";

function Choice() {
  const [isChosen, choose] = useState(false);
  const { value, status } = useLive(isChosen ? tw.ticker("MSFT") : null);
  return <button onClick={() => choose(!isChosen)}>{status} {value?.last ?? "none"}</button>;
}

createRoot(document.getElementById("app")!).render(<StrictMode><Choice /><table><tbody><Rows /></tbody></table></StrictMode>);
