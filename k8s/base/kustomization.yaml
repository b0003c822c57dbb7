# A cluster of three nodes, each with a volume. Create their shared secret first:
#   kubectl create secret generic tickwire-cluster --from-literal=secret=$(openssl rand -hex 32)
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - statefulset.yaml
  - services.yaml
# Kustomize adds a hash of the contents to the name, so that a change restarts the nodes one by one.
configMapGenerator:
  - name: tickwire
    files: [tickwire.toml]
