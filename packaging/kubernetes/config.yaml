# Nodes read cluster.toml when they start. Keep the [[node]] tables last: docs/guides/kubernetes.md appends to this file.
apiVersion: v1
kind: ConfigMap
metadata:
  name: meshstore
  namespace: meshstore
data:
  cluster.toml: |
    [cluster]
    name = "meshstore"

    [tls]
    ca = "/etc/meshstore/tls/ca.crt"
    cert = "/etc/meshstore/tls/node-{node}.crt"
    key = "/etc/meshstore/tls/node-{node}.key"
    http = true

    [auth]
    tokens = "/etc/meshstore/tls/tokens.toml"

    [[node]]
    id = 1
    client = "meshstore-1.nodes.meshstore.svc:7401"
    peer = "meshstore-1.nodes.meshstore.svc:7501"
    http = "meshstore-1.nodes.meshstore.svc:7601"

    [[node]]
    id = 2
    client = "meshstore-2.nodes.meshstore.svc:7401"
    peer = "meshstore-2.nodes.meshstore.svc:7501"
    http = "meshstore-2.nodes.meshstore.svc:7601"

    [[node]]
    id = 3
    client = "meshstore-3.nodes.meshstore.svc:7401"
    peer = "meshstore-3.nodes.meshstore.svc:7501"
    http = "meshstore-3.nodes.meshstore.svc:7601"
