apiVersion: batch/v1
kind: Job
metadata:
  name: goqueue-migrate
spec:
  ttlSecondsAfterFinished: 600
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      containers:
        - name: goqueue
          image: goqueue:local
          imagePullPolicy: Never
          args: [migrate]
          env:
            - name: GOQUEUE_DRIVER
              valueFrom:
                secretKeyRef: { name: goqueue, key: url }
