# Rancher's local-path provisioner. A volume is a directory on the machine of its first pod.
apiVersion: v1
kind: Namespace
metadata:
  name: quorate-storage
  labels: {pod-security.kubernetes.io/enforce: privileged}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: provisioner, namespace: quorate-storage}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: quorate-storage}
rules:
  - {apiGroups: [""], resources: [nodes, persistentvolumeclaims], verbs: [get, list, watch]}
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get, list, watch, create, update, patch, delete]
  - {apiGroups: [""], resources: [events], verbs: [create, patch]}
  - {apiGroups: [storage.k8s.io], resources: [storageclasses], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: quorate-storage}
roleRef: {kind: ClusterRole, name: quorate-storage}
subjects:
  - {kind: ServiceAccount, name: provisioner, namespace: quorate-storage}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: provisioner, namespace: quorate-storage}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [get, list, watch, create, delete]}
  - {apiGroups: [""], resources: [configmaps, pods/log], verbs: [get, list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: provisioner, namespace: quorate-storage}
roleRef: {kind: Role, name: provisioner}
subjects:
  - {kind: ServiceAccount, name: provisioner, namespace: quorate-storage}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: local-path
  annotations:
    storageclass.kubernetes.io/is-default-class: "true"
    # A pod waits if the directory of such a volume is missing. With `hostPath` it would be empty.
    defaultVolumeType: local
provisioner: rancher.io/local-path
volumeBindingMode: WaitForFirstConsumer
---
apiVersion: v1
kind: ConfigMap
metadata: {name: provisioner, namespace: quorate-storage}
data:
  config.json: |
    {"nodePathMap": [
      {"node": "DEFAULT_PATH_FOR_NON_LISTED_NODES", "paths": ["/var/lib/quorate-volumes"]}
    ]}
  # A pod may run as any user. The parent directory keeps the users of the machine out.
  setup: chmod 700 "${VOL_DIR%/*}" && mkdir -p "$VOL_DIR" && chmod 777 "$VOL_DIR"
  teardown: rm -rf "${VOL_DIR:?}"
  helperPod.yaml: |
    apiVersion: v1
    kind: Pod
    metadata: {name: directory}
    spec:
      # A volume can be deleted on a full disk.
      priorityClassName: system-node-critical
      tolerations: [{operator: Exists}]
      containers:
        - name: directory
          image: docker.io/library/busybox:1.37.0
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: provisioner, namespace: quorate-storage}
spec:
  selector: {matchLabels: {app: provisioner}}
  template:
    metadata: {labels: {app: provisioner}}
    spec:
      serviceAccountName: provisioner
      priorityClassName: system-cluster-critical
      containers:
        - name: provisioner
          image: docker.io/rancher/local-path-provisioner:v0.0.37
          command: [/usr/bin/local-path-provisioner, start]
          args:
            - --namespace=quorate-storage
            - --configmap-name=provisioner
            - --config=/settings/config.json
            - --service-account-name=default
          volumeMounts: [{name: settings, mountPath: /settings}]
          readinessProbe:
            httpGet: {path: /ready, port: 8080}
            timeoutSeconds: 10
          resources: {requests: {cpu: 20m, memory: 32Mi}}
          securityContext:
            runAsNonRoot: true
            runAsUser: 65534
            runAsGroup: 65534
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
      volumes: [{name: settings, configMap: {name: provisioner}}]
