apiVersion: v1
kind: Namespace
metadata:
  name: meshstore
  labels:
    pod-security.kubernetes.io/enforce: restricted
