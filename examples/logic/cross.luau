-- A cross rate: a symbol that is computed from two others.
return {
  derive = {
    EURGBP = {
      from = { "EURUSD", "GBPUSD" },
      value = function(eur: Input, gbp: Input)
        return { bid = eur.bid:div(gbp.ask, 5), ask = eur.ask:div(gbp.bid, 5) }
      end,
    },
  },
}
