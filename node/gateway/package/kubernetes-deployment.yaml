# A gateway in a Kubernetes cluster. docs/guide/install.md has the commands. Change `image` and gateway.toml first.
#
# A gateway is an enrolled machine. So each one needs its own key and its own copy of this file with another name.
apiVersion: v1
kind: ConfigMap
metadata:
  name: keymesh-gateway
data:
  gateway.toml: |
    version = 1
    # These three are in the file that `keymesh agent config` writes.
    mesh = "mesh_0000000000000000000000000000000000000000000000000000000000000000"
    tenant = "ten_0000000000000000000000000000000000000000000000000000000000000000"
    nodes = ["keymesh-0.keymesh:7401", "keymesh-1.keymesh:7401", "keymesh-2.keymesh:7401"]
    identity = "/run/secrets/keymesh/agent.key"

    [vault]
    listen = "[::]:8200"
    names = ["keymesh-gateway"]

    [monitoring]
    listen = "[::]:9464"
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: keymesh-gateway-state
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: { storage: 1Gi }
---
apiVersion: v1
kind: Service
metadata:
  name: keymesh-gateway
spec:
  selector: { app.kubernetes.io/name: keymesh-gateway }
  ports:
    - { name: vault, port: 8200 }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: keymesh-gateway
spec:
  # Two gateways with one key would look like a cloned machine.
  replicas: 1
  strategy: { type: Recreate }
  selector:
    matchLabels: { app.kubernetes.io/name: keymesh-gateway }
  template:
    metadata:
      labels: { app.kubernetes.io/name: keymesh-gateway }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: gateway
          image: localhost/keymesh-gateway:0.5.0
          ports:
            - { name: vault, containerPort: 8200 }
            - { name: monitoring, containerPort: 9464 }
          resources:
            requests: { cpu: 50m, memory: 64Mi }
          readinessProbe:
            httpGet: { path: /healthz, port: monitoring }
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: configuration, mountPath: /etc/keymesh, readOnly: true }
            - { name: key, mountPath: /run/secrets/keymesh, readOnly: true }
            - { name: state, mountPath: /var/lib/keymesh-gateway }
      volumes:
        - name: configuration
          configMap: { name: keymesh-gateway }
        - name: key
          # `optional` is the default, but podman 4.3 fails without it.
          secret: { secretName: keymesh-gateway, defaultMode: 0440, optional: false }
        - name: state
          persistentVolumeClaim: { claimName: keymesh-gateway-state }
