# The gateway as a static pod, for control-plane nodes without packages. Copy this file to /etc/kubernetes/manifests.
# The machine must be enrolled, and /etc/keymesh/gateway.toml must exist: see docs/reference/clients/kubernetes.md.
apiVersion: v1
kind: Pod
metadata:
  name: keymesh-gateway
  namespace: kube-system
  labels:
    component: keymesh-gateway
spec:
  # It starts before the pod network, and the API server needs it.
  hostNetwork: true
  priorityClassName: system-node-critical
  automountServiceAccountToken: false
  enableServiceLinks: false
  containers:
    - name: keymesh-gateway
      image: REGISTRY/keymesh-gateway:VERSION
      resources:
        requests:
          cpu: 50m
          memory: 64Mi
        limits:
          memory: 512Mi
      securityContext:
        # Only root can read the key of the machine's agent.
        runAsUser: 0
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
          # Keeps secrets out of the swap.
          add: [IPC_LOCK]
        seccompProfile:
          type: RuntimeDefault
      volumeMounts:
        - name: configuration
          mountPath: /etc/keymesh
          readOnly: true
        - name: agent
          mountPath: /var/lib/keymesh
          readOnly: true
        - name: state
          mountPath: /var/lib/keymesh-gateway
        - name: sockets
          mountPath: /run/keymesh-gateway
  volumes:
    - name: configuration
      hostPath:
        path: /etc/keymesh
        type: Directory
    - name: agent
      hostPath:
        path: /var/lib/keymesh
        type: DirectoryOrCreate
    - name: state
      hostPath:
        path: /var/lib/keymesh-gateway
        type: DirectoryOrCreate
    - name: sockets
      hostPath:
        path: /run/keymesh-gateway
        type: DirectoryOrCreate
