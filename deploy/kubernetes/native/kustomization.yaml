# Lets the agents start the jail of native calls. They still have no root and no capabilities.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - patch: |
      apiVersion: v1
      kind: Namespace
      metadata:
        name: noria
        labels:
          pod-security.kubernetes.io/enforce: privileged
          pod-security.kubernetes.io/warn: privileged
  - target:
      kind: Deployment
      name: noria-agents
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --native
      # The default profiles forbid user namespaces and mounts.
      - op: replace
        path: /spec/template/spec/securityContext/seccompProfile
        value: {type: Unconfined}
      - op: add
        path: /spec/template/spec/securityContext/appArmorProfile
        value: {type: Unconfined}
      # The jail can mount its own /proc only if the pod's is unmasked, which needs `hostUsers: false`.
      - op: add
        path: /spec/template/spec/containers/0/securityContext/procMount
        value: Unmasked
      - op: add
        path: /spec/template/spec/hostUsers
        value: false
