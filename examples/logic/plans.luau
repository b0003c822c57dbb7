-- Entitlements, for [auth] logic = "plans". Your billing system writes state:plans: {"ann": "pro"}
-- With more users than the state has records, read a claim of the token instead: client.claims.plan
return {
  private = { "plans" },

  rights = function(client: Client): { string }
    local user = client.user
    if user and state.get("plans", user) == "pro" then
      return { "*" }
    end
    -- The list must also cover the client's own topics. The server keeps it out of those of others.
    return { "ticker:EURUSD", "ticker:GBPUSD", "room:*", "state:scores", "user:*", "device:*" }
  end,
}
