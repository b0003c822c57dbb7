-- A leaderboard. Players send the event "score" in a room, and everybody can follow state:scores.
return {
  states = { "scores" },
  large_numbers = "float",

  message = function(client: Client, _topic: string, event: string, payload: any): boolean
    local user = client.user
    if user and event == "score" and payload.points > (state.get("scores", user) or 0) then
      state.put("scores", user, payload.points)
    end
    return true
  end,
}
