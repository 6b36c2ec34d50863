# For clients: leads to the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: meshstore
  namespace: meshstore
spec:
  selector:
    app.kubernetes.io/name: meshstore
  ports:
    - {name: client, port: 7401, targetPort: client}
    - {name: http, port: 7601, targetPort: http}
---
# Gives each pod the name meshstore-N.nodes.meshstore.svc, which stays when its address changes.
apiVersion: v1
kind: Service
metadata:
  name: nodes
  namespace: meshstore
spec:
  clusterIP: None
  # No node is ready before it has found the others.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: meshstore
  ports:
    - {name: client, port: 7401, targetPort: client}
    - {name: peer, port: 7501, targetPort: peer}
    - {name: http, port: 7601, targetPort: http}
