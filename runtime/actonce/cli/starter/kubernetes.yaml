# Three replicas in a StatefulSet, the backend and an Ingress, for Kubernetes 1.30 or later. See the README.
# Put in your image (three times), your host name (twice) and the class of your Ingress controller.

# For the replicas: one DNS record for each pod, ready or not. A pod is ready only once it has found another.
apiVersion: v1
kind: Service
metadata:
  name: assistant-peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: assistant
  ports:
    - name: actonce
      port: 7420
---
# For the Ingress and the backend: only ready pods.
apiVersion: v1
kind: Service
metadata:
  name: assistant
spec:
  selector:
    app.kubernetes.io/name: assistant
  ports:
    - name: actonce
      port: 7420
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: assistant
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: assistant
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: assistant
spec:
  replicas: 3 # or 2, with a tie-breaker in the secret assistant-lock
  serviceName: assistant-peers
  # No pod is ready before all founders have met. After an outage, a lone first pod would act on stale state.
  # With this policy, a rollout may stop a pod while another is down. So apply a change only when all are ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: assistant
  template:
    metadata:
      labels:
        app.kubernetes.io/name: assistant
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
              app.kubernetes.io/name: assistant
      containers:
        - name: replica
          image: registry.example.org/assistant:1
          env: # the pod's host name is the replica's name
            - name: ACTONCE_BOOTSTRAP_EXPECT # keep it equal to `replicas`
              value: "3"
            - name: ACTONCE_ENV_FILE
              value: /etc/actonce/.env
            - name: ACTONCE_JOIN
              value: assistant-peers:7420
            - name: ACTONCE_SECRET_FILE
              value: /etc/actonce/secret
            - name: ACTONCE_SLOTS
              value: auto
          envFrom:
            - configMapRef: { name: assistant-shop, optional: true }
            - secretRef: { name: assistant-lock, optional: true } # ACTONCE_LOCK, for a pair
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
          # A replica that is cut off from the others leaves the service at its second 503.
          readinessProbe:
            httpGet: { path: /readyz, port: actonce }
            periodSeconds: 1
            timeoutSeconds: 2
            failureThreshold: 2
          # Requests arrive for some seconds after a pod is deleted, and an idle replica exits at once.
          lifecycle:
            preStop:
              sleep: { seconds: 10 }
          # No CPU limit: a throttled replica misses heartbeats.
          # If a worker process runs out of memory, Kubernetes kills its replica too, unless the kubelet has
          # `singleProcessOOMKill`.
          resources:
            requests: { cpu: 250m, memory: 1Gi }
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
          projected:
            sources: [secret: { name: assistant }, secret: { name: assistant-env }]
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
---
apiVersion: v1
kind: Service
metadata:
  name: assistant-backend
spec:
  selector:
    app.kubernetes.io/name: assistant-backend
  ports:
    - name: http
      port: 8000
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: assistant-backend
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: assistant-backend
  template:
    metadata:
      labels:
        app.kubernetes.io/name: assistant-backend
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: backend
          image: registry.example.org/assistant:1
          command: [uvicorn, "app.backend:app", --host=0.0.0.0, --port=8000, --env-file=/etc/actonce/.env]
          env:
            - name: ACTONCE_AT
              value: assistant-0.assistant-peers:7420,assistant-1.assistant-peers:7420,assistant-2.assistant-peers:7420
            - name: ACTONCE_SECRET_FILE
              value: /etc/actonce/secret
            - name: FORWARDED_ALLOW_IPS # so that it learns from the Ingress that the request came by HTTPS
              value: "*"
          ports:
            - name: http
              containerPort: 8000
          readinessProbe:
            httpGet: { path: /api/health, port: http }
            periodSeconds: 2
          lifecycle:
            preStop:
              sleep: { seconds: 10 }
          resources:
            requests: { cpu: 50m, memory: 128Mi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts:
            - name: secret
              mountPath: /etc/actonce
              readOnly: true
      volumes:
        - name: secret
          projected:
            sources: [secret: { name: assistant }, secret: { name: assistant-env }]
            defaultMode: 0440
---
# Only the chat routes reach the replicas. The dashboard, the metrics and the links between replicas stay inside.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: assistant
spec:
  # The controller must pass streams on unbuffered, and allow large, slow uploads. Traefik does, if its entry point has
  # a `transport.respondingTimeouts.readTimeout` of some minutes: by default it ends an upload after 60 s.
  # It must also answer 503 while no replica is ready. Traefik needs `providers.kubernetesIngress.allowEmptyServices`
  # for that, which its Helm chart sets by default. Without it, the chat routes lead to the backend meanwhile.
  ingressClassName: traefik
  tls:
    - hosts: [chat.example.org]
      secretName: assistant-tls
  rules:
    - host: chat.example.org
      http:
        paths:
          - { path: /ai-sdk/, pathType: Prefix, backend: &replicas { service: { name: assistant, port: { name: actonce } } } }
          - { path: /chat/, pathType: Prefix, backend: *replicas }
          - { path: /chat-stream/, pathType: Prefix, backend: *replicas }
          - { path: /chat-reminders/, pathType: Prefix, backend: *replicas }
          - { path: /chat-title/, pathType: Prefix, backend: *replicas }
          - { path: /signal, pathType: Prefix, backend: *replicas } # as Exact, Traefik would not prefer it to "/"
          - { path: /cancel/, pathType: Prefix, backend: *replicas }
          - { path: /, pathType: Prefix, backend: { service: { name: assistant-backend, port: { name: http } } } }
