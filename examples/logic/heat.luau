-- Tells the user "operator" when a thermometer reports more than 80 degrees.
return {
  devices = { "thermo-*" },
  large_numbers = "float",

  device = function(device: string, path: string, payload: any)
    if path == "temperature" and payload.celsius > 80 then
      send("operator", { device = device, celsius = payload.celsius })
    end
  end,
}
