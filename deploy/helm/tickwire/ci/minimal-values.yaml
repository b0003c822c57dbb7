# One node with a simulated market. It needs no Secrets.
replicas: 1
cluster:
  enabled: false
config:
  edition: 2027
  feed:
    - kind: simulated
