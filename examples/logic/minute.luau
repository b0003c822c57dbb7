-- Reduces the temperatures of a site's devices to one value a minute. "paris-7" counts for plant:paris/minute.
-- Give the key of the site publish = ["plant/paris/*"], without device topics. Then only this value crosses the line.
-- The core runs the script too. It gets no readings, so it sends nothing.
local MICROSECONDS_MAX = 2 * 60 * 1000000

local windows: { [string]: { since: number, sum: number, readings: number } } = {}

return {
  edge = true,
  devices = { "paris-*", "lyon-*" },
  every = "1m",
  large_numbers = "float",

  device = function(device: string, path: string, payload: any)
    if path ~= "temperature" or type(payload) ~= "table" or type(payload.celsius) ~= "number" then
      return
    end
    local site = string.split(device, "-")[1]
    local window = windows[site] or { since = now(), sum = 0, readings = 0 }
    window.sum += payload.celsius
    window.readings += 1
    windows[site] = window
  end,

  timer = function(time: number)
    for site, window in windows do
      -- Only one node of the core runs the timer. A node that takes it over can have old readings of devices that once connected to it.
      if time - window.since < MICROSECONDS_MAX then
        -- After a cut the value arrives late, so it carries its time.
        broadcast(`plant:{site}/minute`, "message", { ts = time, celsius = window.sum / window.readings, readings = window.readings })
      end
    end
    windows = {}
  end,
}
