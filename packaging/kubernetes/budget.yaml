# Machines are drained of one node at a time, and only while all others are ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: meshstore
  namespace: meshstore
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: meshstore
