# The API, the callbacks, the dashboard and the metrics. These pods run no jobs, and never scale to zero.
apiVersion: v1
kind: Service
metadata:
  name: goqueue
spec:
  selector: { app: goqueue-api }
  ports:
    - { name: http, port: 8080, targetPort: http }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: goqueue-api
spec:
  replicas: 2
  selector:
    matchLabels: { app: goqueue-api }
  template:
    metadata:
      labels: { app: goqueue-api }
    spec:
      # 5 s for the hook, 5 s for open requests, and a margin.
      terminationGracePeriodSeconds: 15
      automountServiceAccountToken: false
      containers:
        - name: goqueue
          image: goqueue:local
          imagePullPolicy: Never
          args: [serve]
          env:
            - { name: GOQUEUE_CONFIG, value: /etc/goqueue/goqueue.toml }
            - name: GOQUEUE_DRIVER
              valueFrom:
                secretKeyRef: { name: goqueue, key: url }
          lifecycle:
            # Requests arrive until every node has removed the pod from the service.
            preStop:
              sleep: { seconds: 5 }
          ports:
            - { name: http, containerPort: 8080 }
          startupProbe:
            httpGet: { path: /live, port: http }
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: { path: /live, port: http }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /ready, port: http }
            periodSeconds: 5
            timeoutSeconds: 5
          securityContext:
            runAsNonRoot: true
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
          volumeMounts:
            - { name: config, mountPath: /etc/goqueue, readOnly: true }
            - { name: secrets, mountPath: /etc/secrets, readOnly: true }
      volumes:
        - name: config
          configMap: { name: goqueue }
        - name: secrets
          secret: { secretName: goqueue }
