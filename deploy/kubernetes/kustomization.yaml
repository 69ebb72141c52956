# See docs/operate/deployment.md. Apply with `kubectl apply -k` and this folder.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: noria
resources:
  - namespace.yaml
  - agents.yaml
  - autoscaler.yaml
images:
  - name: noria
    # Your own image, with the miner's version of Noria.
    newName: registry.invalid/noria
    newTag: version
# The Secret's name ends in a hash, so a new ticket replaces the pods.
secretGenerator:
  - name: noria-ticket
    files: [ticket]
# Native calls need more than the `restricted` policy allows.
# components: [native]
