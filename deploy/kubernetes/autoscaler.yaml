# Needs an adapter that serves the miner's /metrics as external metrics.
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: noria-agents
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: noria-agents
  minReplicas: 1
  maxReplicas: 16
  metrics:
    - type: External
      external:
        metric:
          name: noria_miner_cores_wanted
        target:
          type: AverageValue
          # The cores of one pod.
          averageValue: "8"
  behavior:
    # Kubernetes may remove a busy pod, whose units then start again.
    scaleDown:
      stabilizationWindowSeconds: 600
      policies:
        - type: Percent
          value: 50
          periodSeconds: 300
