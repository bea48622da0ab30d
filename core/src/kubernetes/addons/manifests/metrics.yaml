# metrics-server, for `kubectl top` and autoscalers. It verifies kubelets with the cluster's CA.
apiVersion: v1
kind: Namespace
metadata:
  name: quorate-metrics
  labels: {pod-security.kubernetes.io/enforce: restricted}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: metrics-server, namespace: quorate-metrics}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: quorate-metrics}
rules:
  - {apiGroups: [""], resources: [nodes, pods], verbs: [get, list, watch]}
  - {apiGroups: [""], resources: [nodes/metrics], verbs: [get]}
  - {apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create]}
  - {apiGroups: [authorization.k8s.io], resources: [subjectaccessreviews], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: quorate-metrics}
roleRef: {kind: ClusterRole, name: quorate-metrics}
subjects:
  - {kind: ServiceAccount, name: metrics-server, namespace: quorate-metrics}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: quorate-metrics, namespace: kube-system}
roleRef: {kind: Role, name: extension-apiserver-authentication-reader}
subjects:
  - {kind: ServiceAccount, name: metrics-server, namespace: quorate-metrics}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: quorate-metrics-view
  labels: {rbac.authorization.k8s.io/aggregate-to-view: "true"}
rules:
  - {apiGroups: [metrics.k8s.io], resources: [nodes, pods], verbs: [get, list, watch]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: metrics-server, namespace: quorate-metrics}
spec:
  selector: {matchLabels: {app: metrics-server}}
  template:
    metadata: {labels: {app: metrics-server}}
    spec:
      serviceAccountName: metrics-server
      priorityClassName: system-cluster-critical
      containers:
        - name: metrics-server
          image: registry.k8s.io/metrics-server/metrics-server:v0.8.1
          args:
            - --secure-port=8443
            - --cert-dir=/certificate
            - --kubelet-preferred-address-types=InternalIP
            - --metric-resolution=20s
          volumeMounts: [{name: certificate, mountPath: /certificate}]
          readinessProbe:
            httpGet: {path: /readyz, port: 8443, scheme: HTTPS}
            periodSeconds: 3
            timeoutSeconds: 10
          resources: {requests: {cpu: 20m, memory: 64Mi}}
          securityContext:
            runAsNonRoot: true
            runAsUser: 65534
            runAsGroup: 65534
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
      volumes: [{name: certificate, emptyDir: {medium: Memory}}]
---
apiVersion: v1
kind: Service
metadata: {name: metrics-server, namespace: quorate-metrics}
spec:
  selector: {app: metrics-server}
  ports: [{port: 443, targetPort: 8443}]
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1beta1.metrics.k8s.io}
spec:
  group: metrics.k8s.io
  version: v1beta1
  service: {name: metrics-server, namespace: quorate-metrics}
  # The server signs its own certificate at each start.
  insecureSkipTLSVerify: true
  groupPriorityMinimum: 100
  versionPriority: 100
