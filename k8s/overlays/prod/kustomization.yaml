# A cluster of three nodes with public prices and embedded stores. For licensed prices, use the overlay locked, which builds on this one.
# At most one node is evicted at a time, and a NetworkPolicy restricts the traffic. Create the Secrets first:
#   kubectl create namespace tickwire
#   kubectl -n tickwire create secret generic tickwire-cluster --from-literal=secret=$(openssl rand -hex 32)
#   kubectl -n tickwire create secret generic tickwire-keys --from-literal=publisher=$(openssl rand -hex 32) --from-literal=operations=$(openssl rand -hex 32)
#   kubectl apply -k k8s/overlays/prod
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: tickwire
resources:
  - ../../base
  - disruption.yaml
  - networkpolicy.yaml
images:
  # Set newName to the image in your registry. The tag is that of the base. To change it, add `newTag`, or better `digest: sha256:…`, which cannot be moved.
  - {name: tickwire, newName: tickwire}
configMapGenerator:
  - name: tickwire
    behavior: replace
    files: [tickwire.toml]
patches:
  - target: {kind: StatefulSet, name: tickwire}
    patch: |
      - op: add
        path: /spec/template/spec/volumes/1/projected/sources/-
        value:
          secret:
            name: tickwire-keys
            items: [{key: publisher, path: keys/publisher}, {key: operations, path: keys/operations}]
      - op: replace
        path: /spec/template/spec/containers/0/resources
        value:
          requests: {cpu: "2", memory: 1Gi}
          limits: {memory: 4Gi}
