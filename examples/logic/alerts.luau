-- A price alert that fires once, and is ready again after the price has fallen below a second limit.
-- Your server writes state:alerts: {"EURUSD": {"above": "1.10", "below": "1.09", "user": "ann"}}
-- It needs a [[channel]] for user:*, as in tickwire.toml. The alert of an absent user waits there.
return {
  symbols = { "*" },
  states = { "alerts" },

  quote = function(quote: Quote)
    local alert = state.get("alerts", quote.symbol)
    if not alert or not quote.high or not quote.low then
      return
    end
    if not alert.sent and quote.high > decimal(alert.above) then
      state.patch("alerts", quote.symbol, { sent = true })
      send(alert.user, { symbol = quote.symbol, bid = quote.high })
    elseif alert.sent and quote.low < decimal(alert.below) then
      state.patch("alerts", quote.symbol, { sent = false })
    end
  end,
}
