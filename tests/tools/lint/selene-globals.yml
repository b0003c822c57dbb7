# The globals of scripts. Their types are in examples/logic/tickwire.d.luau.
base: luau
globals:
  broadcast: { any: true }
  command: { any: true }
  decimal: { any: true }
  json: { any: true }
  log: { any: true }
  now: { any: true }
  send: { any: true }
  state: { any: true }
