"""Kubernetes as a client of etcd's API: its programs, and what is tried with them."""
