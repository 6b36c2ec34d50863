# Pod meshstore-N runs node N. Read docs/guides/kubernetes.md before you change `replicas` or `start`: a node id is never used twice.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: meshstore
  namespace: meshstore
spec:
  replicas: 3
  ordinals:
    start: 1
  serviceName: nodes
  # No pod becomes ready alone, so none may wait for the one before it.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: meshstore
  template:
    metadata:
      labels:
        app.kubernetes.io/name: meshstore
    spec:
      # Services would add variables whose names begin with MESHSTORE_, like meshstore's own.
      enableServiceLinks: false
      automountServiceAccountToken: false
      # A node needs up to 13 s to hand over and end its calls, and then closes its files.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      # Only preferred, so that a trial on one machine works.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: meshstore
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: meshstore
      containers:
        - name: meshstore
          image: meshstore:0.2.0
          args: [serve]
          env:
            - name: MESHSTORE_NODE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - {name: MESHSTORE_CONFIG, value: /etc/meshstore/config/cluster.toml}
            # Not the volume's root, which may hold lost+found.
            - {name: MESHSTORE_DATA, value: /var/lib/meshstore/data}
            # The pod's name may not resolve yet, or still to its previous address. On IPv6 use "::".
            - {name: MESHSTORE_LISTEN, value: 0.0.0.0}
            # For commands that `kubectl exec` runs.
            - {name: MESHSTORE_ENDPOINTS, value: "meshstore-$(MESHSTORE_NODE).nodes.meshstore.svc:7401"}
            - {name: MESHSTORE_CA, value: /etc/meshstore/tls/ca.crt}
          ports:
            - {name: client, containerPort: 7401}
            - {name: peer, containerPort: 7501}
            - {name: http, containerPort: 7601}
          # Only readiness depends on the other nodes: a restart does not help a node that lacks a quorum.
          startupProbe:
            httpGet: {scheme: HTTPS, port: http, path: /livez}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {scheme: HTTPS, port: http, path: /livez}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {scheme: HTTPS, port: http, path: /readyz}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          # No limit on processor time: a throttled leader misses its heartbeats.
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /var/lib/meshstore}
            - {name: config, mountPath: /etc/meshstore/config, readOnly: true}
            - {name: tls, mountPath: /etc/meshstore/tls, readOnly: true}
      volumes:
        - name: config
          configMap: {name: meshstore}
        - name: tls
          secret: {secretName: meshstore-tls, defaultMode: 288} # 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
