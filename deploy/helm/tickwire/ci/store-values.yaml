# Each node saves the last values and bars of its symbols in a volume, so that they survive a restart of all nodes.
cluster:
  existingSecret: tickwire-cluster
auth:
  keys:
    - {name: publisher, scopes: [publish], existingSecret: tickwire-keys, secretKey: publisher}
store:
  kind: embedded
  volume: {size: 20Gi}
config:
  edition: 2027
  store: {bytes: 1000GiB}                   # so that only the volume limits the store
