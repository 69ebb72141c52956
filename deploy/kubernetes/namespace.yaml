apiVersion: v1
kind: Namespace
metadata:
  name: noria
  labels:
    pod-security.kubernetes.io/enforce: restricted
    # `enforce` rejects only pods. This also reports a faulty Deployment.
    pod-security.kubernetes.io/warn: restricted
