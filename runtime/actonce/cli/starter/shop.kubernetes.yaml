# The sample shop. Apply it before kubernetes.yaml, whose replicas read its address when they start.

apiVersion: v1
kind: ConfigMap
metadata:
  name: assistant-shop
data:
  SHOP_URL: http://assistant-shop:8000
---
apiVersion: v1
kind: Service
metadata:
  name: assistant-shop
spec:
  selector:
    app.kubernetes.io/name: assistant-shop
  ports:
    - name: http
      port: 8000
---
# The shop has no login, so only the replicas may reach it.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: assistant-shop
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: assistant-shop
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: assistant
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: assistant-orders
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 1Gi
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: assistant-shop
spec:
  # One pod has the database. While it is replaced, the replicas send their orders again.
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app.kubernetes.io/name: assistant-shop
  template:
    metadata:
      labels:
        app.kubernetes.io/name: assistant-shop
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
        - name: shop
          image: registry.example.org/assistant:1
          command: [uvicorn, "shop:app", --host=0.0.0.0, --port=8000]
          env:
            - name: SHOP_DATABASE
              value: /var/lib/orders/shop.db
          ports:
            - name: http
              containerPort: 8000
          readinessProbe:
            httpGet: { path: /health, port: http }
            periodSeconds: 2
          resources:
            requests: { cpu: 50m, memory: 128Mi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts:
            - name: orders
              mountPath: /var/lib/orders
      volumes:
        - name: orders
          persistentVolumeClaim:
            claimName: assistant-orders
