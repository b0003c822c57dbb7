-- Closes a valve when its tank is full. The device sends the litres as two bytes, and takes commands of one byte.
local LITRES_MAX = 12000
local CLOSE = string.char(255)

return {
  devices = { "tank-*" },
  -- The bytes of 12,594 litres are also the JSON of the number 12.
  payloads = "bytes",

  device = function(device: string, path: string, payload: string)
    if path == "level" and #payload == 2 and string.unpack(">I2", payload) > LITRES_MAX then
      command(device, CLOSE)
    end
  end,
}
