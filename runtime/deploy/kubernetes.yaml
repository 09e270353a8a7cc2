# Three replicas in a StatefulSet, for Kubernetes 1.30 or later. See runtime/docs/operations/replicas.md.
#
#   kubectl create secret generic bot --from-file=secret=agent.secret
#   kubectl apply -f runtime/deploy/kubernetes.yaml

# For the replicas: one DNS record for each pod, ready or not.
apiVersion: v1
kind: Service
metadata:
  name: bot-peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: bot
  ports:
    - name: actonce
      port: 7420
---
# For clients and webhooks: only ready pods.
apiVersion: v1
kind: Service
metadata:
  name: bot
spec:
  selector:
    app.kubernetes.io/name: bot
  ports:
    - name: actonce
      port: 7420
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: bot
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: bot
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: bot
spec:
  replicas: 3 # or 2, with a tie-breaker in the secret bot-lock
  serviceName: bot-peers
  # No pod is ready before all replicas have met. After an outage, a lone first pod would act on stale state.
  # With this policy, a rollout may stop a pod while another is down. So apply a change only when all are ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: bot
  template:
    metadata:
      labels:
        app.kubernetes.io/name: bot
    spec:
      terminationGracePeriodSeconds: 60
      # The pause container becomes process 1, and reaps the orphans of commands that handlers run.
      shareProcessNamespace: true
      automountServiceAccountToken: false
      # A service whose name starts with "actonce" would set ACTONCE_* variables.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: bot
      containers:
        - name: replica
          image: actonce-bot:0.1 # built from the Dockerfile in this folder; put your registry in front
          env: # the pod's host name is the replica's name
            - name: ACTONCE_BOOTSTRAP_EXPECT # keep it equal to `replicas`
              value: "3"
            - name: ACTONCE_JOIN
              value: bot-peers:7420
            - name: ACTONCE_SECRET_FILE
              value: /etc/actonce/secret
            - name: ACTONCE_SLOTS
              value: auto
          envFrom:
            - secretRef: { name: bot-lock, optional: true } # ACTONCE_LOCK, for a pair
          ports:
            - name: actonce
              containerPort: 7420
          # A replica does not answer while it reads a large journal.
          startupProbe:
            httpGet: { path: /healthz, port: actonce }
            periodSeconds: 2
            failureThreshold: 300
          # Never /readyz here: each restart would begin the wait for peers again.
          livenessProbe:
            httpGet: { path: /healthz, port: actonce }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: actonce }
            periodSeconds: 2
            timeoutSeconds: 2
          # Requests arrive for some seconds after a pod is deleted, and an idle replica exits at once.
          lifecycle:
            preStop:
              sleep: { seconds: 10 }
          # No CPU limit: a throttled replica misses heartbeats.
          # If a worker process runs out of memory, Kubernetes kills its replica too, unless the kubelet has
          # `singleProcessOOMKill`.
          resources:
            requests: { cpu: 250m, memory: 512Mi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts:
            - name: data
              mountPath: /var/lib/actonce
            - name: secret
              mountPath: /etc/actonce
              readOnly: true
      volumes:
        - name: secret
          secret:
            secretName: bot
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
