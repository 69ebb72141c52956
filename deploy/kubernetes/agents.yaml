apiVersion: apps/v1
kind: Deployment
metadata:
  name: noria-agents
spec:
  # `replicas` is absent, because applying it would undo the autoscaler's choice.
  selector:
    matchLabels:
      app.kubernetes.io/name: noria-agent
  template:
    metadata:
      labels:
        app.kubernetes.io/name: noria-agent
      annotations:
        # Otherwise the emptyDir volumes would keep a cluster from removing the node.
        cluster-autoscaler.kubernetes.io/safe-to-evict: "true"
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # After SIGTERM, the agent returns its units to the miner and stops its workers.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: agent
          image: noria
          # Change --cores together with the request below and the autoscaler's target.
          # --memory leaves a part of the limit for the agent itself.
          args: [agent, --ticket=/etc/noria/ticket, --cores=8, --memory=14GiB]
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests:
              cpu: "8"
              memory: 16Gi
              ephemeral-storage: 30Gi
            limits:
              memory: 16Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: ticket
              mountPath: /etc/noria
              readOnly: true
            - name: home
              mountPath: /home/noria
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: ticket
          secret:
            secretName: noria-ticket
            defaultMode: 0440
        - name: home
          emptyDir: {}
        - name: tmp
          emptyDir: {}
