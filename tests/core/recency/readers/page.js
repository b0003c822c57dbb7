// Reads the prices of the built-in page, and whether they carry a warning.
probe.poll(() => {
  const text = (selector) => document.querySelector(selector)?.textContent;
  const has = (selector) => document.querySelector(selector) !== null;
  const cells = settings.symbols.flatMap((symbol) => {
    const row = `[data-symbol="${symbol}"]`;
    const isLive = has(`#grid[data-live="true"] ${row}[data-state="ok"]`);
    return ["bid", "last"].map((cell) => ({ name: `${cell} ${symbol}`, price: text(`${row} .${cell}`), isLive }));
  });
  return [
    ...cells,
    { name: "ladder", price: text("#book .bids td"), isLive: has('#book[data-live="true"]') },
    { name: "chart's trades", price: text("#tape td:nth-child(2)"), isLive: !text("#chart-warning") },
  ];
});
