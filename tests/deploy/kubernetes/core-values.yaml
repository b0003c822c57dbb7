# The core of site-values.yaml. The test adds the keys.
replicas: 2
service: {coapPort: 5683}
config:
  coap: {insecure: true}
  market: {stale_after: 1h}
