# A live feed behind a NetworkPolicy. You can add this file to ha-values.yaml with a second --values.
cluster:
  existingSecret: tickwire-cluster
config:
  feed:
    - {kind: websocket, profile: kraken, symbols: [BTC/USD, ETH/USD], books: true}
networkPolicy:
  enabled: true
  # A NetworkPolicy cannot name a host, and the addresses of exchanges change. So this allows TLS to all public IPv4 addresses.
  extraEgress:
    - ports: [{port: 443, protocol: TCP}]
      to:
        - ipBlock:
            cidr: 0.0.0.0/0
            except: [10.0.0.0/8, 100.64.0.0/10, 169.254.0.0/16, 172.16.0.0/12, 192.168.0.0/16]
