# The overlay prod, locked: prices need a token, and the nodes save to PostgreSQL and use certificates between each other.
# Create the Secrets first. The certificate in mesh.crt needs the name tickwire-headless.tickwire.svc, for both server and client authentication.
#   kubectl create namespace tickwire
#   kubectl -n tickwire create secret generic tickwire-cluster --from-literal=secret=$(openssl rand -hex 32)
#   kubectl -n tickwire create secret generic tickwire-keys --from-literal=publisher=$(openssl rand -hex 32) --from-literal=operations=$(openssl rand -hex 32)
#   kubectl -n tickwire create secret generic tickwire-tokens --from-literal=secret=$(openssl rand -hex 32)
#   kubectl -n tickwire create secret generic tickwire-mesh --from-file=tls.crt=mesh.crt --from-file=tls.key=mesh.key --from-file=ca.crt
#   kubectl -n tickwire create secret generic tickwire-store --from-file=ca.crt=database-ca.crt \
#     --from-literal=url='postgres://tickwire:PASSWORD@db.example/tickwire'
#   kubectl apply -k k8s/overlays/locked
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: tickwire
resources: [../prod]
images:
  # Set newName to the image in your registry.
  - {name: tickwire, newName: tickwire}
configMapGenerator:
  - name: tickwire
    behavior: replace
    files: [tickwire.toml]
patches:
  - target: {kind: StatefulSet, name: tickwire}
    patch: |
      - op: replace
        path: /spec/template/spec/volumes/1/projected/sources
        value:
          - secret:
              name: tickwire-cluster
              items: [{key: secret, path: cluster/secret}]
          - secret:
              name: tickwire-mesh
              items: [{key: tls.crt, path: mesh/tls.crt}, {key: tls.key, path: mesh/tls.key}, {key: ca.crt, path: mesh/ca.crt}]
          - secret:
              name: tickwire-keys
              items: [{key: publisher, path: keys/publisher}, {key: operations, path: keys/operations}]
          - secret:
              name: tickwire-tokens
              items: [{key: secret, path: tokens/secret}]
          - secret:
              name: tickwire-store
              items: [{key: url, path: store/url}, {key: ca.crt, path: files/database-ca}]
  # With a database, the nodes need no volumes. A Deployment starts each new node before it stops an old one.
  - target: {kind: StatefulSet, name: tickwire}
    options: {allowKindChange: true}
    patch: |
      - {op: replace, path: /kind, value: Deployment}
      - {op: remove, path: /spec/serviceName}
      - {op: remove, path: /spec/podManagementPolicy}
      - {op: remove, path: /spec/volumeClaimTemplates}
      - {op: remove, path: /spec/template/spec/containers/0/volumeMounts/2}
      - {op: add, path: /spec/strategy, value: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}}
      - {op: add, path: /spec/template/spec/topologySpreadConstraints/0/matchLabelKeys, value: [pod-template-hash]}
      - {op: add, path: /spec/template/spec/topologySpreadConstraints/1/matchLabelKeys, value: [pod-template-hash]}
  # The database. Add `to` to allow only its addresses.
  - target: {kind: NetworkPolicy, name: tickwire}
    patch: |
      - op: add
        path: /spec/egress/-
        value:
          ports: [{port: 5432, protocol: TCP}]
