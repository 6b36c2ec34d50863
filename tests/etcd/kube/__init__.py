"""Kubernetes as a client of the etcd API: its components, and the test steps."""
