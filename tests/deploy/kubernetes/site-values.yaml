# A site with a volume and CoAP, whose core is in the namespace `market`.
replicas: 1
edge:
  core: [http://quotes-tickwire.market.svc:4001]
  existingSecret: tickwire-site
  volume: {enabled: true, size: 1Gi}
auth:
  keys:
    - {name: publisher, scopes: [publish, devices], existingSecret: tickwire-keys, secretKey: publisher}
service: {coapPort: 5683}
config:
  coap: {insecure: true}
  edge: {follow: ["ticker:*"]}
drain: {preStopSeconds: 3, spreadSeconds: 2, deadlineSeconds: 20}
resources: {requests: {cpu: 100m, memory: 64Mi}}
