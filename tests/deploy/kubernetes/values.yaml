# A release with short delays and discovery by EndpointSlices.
cluster:
  existingSecret: tickwire-cluster
  discovery: kubernetes
store: {kind: none}
auth:
  keys:
    - {name: publisher, scopes: [publish], existingSecret: tickwire-keys, secretKey: publisher}
    - {name: operations, scopes: [admin], existingSecret: tickwire-keys, secretKey: operations}
drain: {preStopSeconds: 3, spreadSeconds: 2, deadlineSeconds: 20}
resources: {requests: {cpu: 100m, memory: 64Mi}}
