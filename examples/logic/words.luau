-- A word filter for the rooms whose [[channel]] has logic = "words".
local banned: { [string]: boolean } = { spam = true, scam = true }

local function masked(word: string): string
  return if banned[word:lower()] then "***" else word
end

return {
  message = function(_client: Client, _topic: string, _event: string, payload: any): (boolean, any)
    if type(payload) ~= "table" or type(payload.body) ~= "string" then
      return false, "no_body"
    end
    if #payload.body > 280 then
      return false, "too_long"
    end
    payload.body = string.gsub(payload.body, "%a+", masked)
    return true, payload
  end,
}
