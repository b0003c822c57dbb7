# A core with the key of the site in site-values.yaml.
cluster:
  existingSecret: tickwire-cluster
tls:
  existingSecret: quotes-example-com
auth:
  keys:
    - {name: publisher, scopes: [publish], existingSecret: tickwire-keys, secretKey: publisher}
    - name: paris
      scopes: [edge]
      allow: ["ticker:*"]
      publish: ["plant/paris/*"]
      devices: ["paris-*"]
      existingSecret: site-keys
      secretKey: paris
store:
  kind: embedded
  volume: {size: 20Gi}
