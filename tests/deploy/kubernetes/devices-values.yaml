# A release with a CoAP device, a program that commands it, and a NetworkPolicy.
service: {coapPort: 5683, coapsPort: 5684}
auth:
  keys:
    - {name: meter, existingSecret: device-keys, secretKey: meter}
    - {name: control, scopes: [devices], existingSecret: tickwire-keys, secretKey: publisher}
    - {name: operations, scopes: [admin], existingSecret: tickwire-keys, secretKey: operations}
config:
  coap: {insecure: true}
networkPolicy: {enabled: true}
