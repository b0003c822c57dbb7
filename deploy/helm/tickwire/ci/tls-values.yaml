# Certificates everywhere: TLS on the public ports, mutual TLS between the nodes.
cluster:
  existingSecret: tickwire-cluster
  tls:
    enabled: true
    issuerRef: {name: tickwire-mesh, kind: Issuer}
tls:
  existingSecret: quotes-example-com
store:
  kind: embedded
  volume: {size: 20Gi}
auth:
  keys:
    - {name: pricing-engine, scopes: [publish], existingSecret: tickwire-keys, secretKey: pricing-engine}
# MQTT devices connect with TLS and may use client certificates.
service:
  mqttsPort: 8883
config:
  listen: {tls: {client_ca: /run/secrets/devices/ca.crt}}
extraVolumes:
  - {name: devices, secret: {secretName: devices-authority, items: [{key: ca.crt, path: ca.crt}]}}
extraVolumeMounts:
  - {name: devices, mountPath: /run/secrets/devices, readOnly: true}
