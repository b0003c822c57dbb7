// Stands for TradingView's Charting Library, which is not public. It notes each broken rule of its datafeed API in `faults`.
class Widget {
  bars = [];
  faults = [];
  resets = 0;
  #ids = 0;

  constructor({ datafeed, symbol, interval }) {
    Object.assign(this, { datafeed, interval });
    globalThis.chart = this;
    this.#ask((done) => datafeed.onReady(done))
      .then(() => this.#ask((done, fail) => datafeed.resolveSymbol(symbol, done, fail)))
      .then((info) => {
        this.info = info;
        return this.#load();
      });
  }

  activeChart() {
    return this;
  }

  resetData() {
    if (!this.isCacheReset) this.faults.push("resetData before the reset of the cache");
    this.isCacheReset = false;
    this.resets += 1;
    return this.#load();
  }

  setResolution(interval) {
    this.interval = interval;
    return this.#load();
  }

  #ask(call) {
    return new Promise((resolve) => {
      let isEarly = true;
      const done = (value) => {
        if (isEarly) this.faults.push("an answer within the call");
        resolve(value);
      };
      call(done, (reason) => this.faults.push(reason));
      isEarly = false;
    });
  }

  async #load() {
    const { datafeed, info, interval } = this;
    const to = Math.ceil(Date.now() / 1000) + 60;
    const bars = await this.#ask((done, fail) => datafeed.getBars(info, interval, { from: to - 3600, to, countBack: 300, firstDataRequest: true }, done, fail));
    this.bars = bars;
    const onTick = (bar) => {
      const newest = bars.at(-1)?.time ?? 0;
      if (bar.time < newest || bar.time < 1e12 || bar.time > 1e13) this.faults.push(`a bar of ${bar.time} after ${newest}`);
      else bars.splice(bars.length - Number(bar.time === newest), 1, bar);
    };
    // The library ends the former subscription after it has begun the next one.
    datafeed.subscribeBars(info, interval, onTick, String(++this.#ids), () => (this.isCacheReset = true));
    datafeed.unsubscribeBars(String(this.#ids - 1));
  }
}

globalThis.TradingView = { widget: Widget };
