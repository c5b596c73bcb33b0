package chart

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	policy "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	gateway "sigs.k8s.io/gateway-api/apis/v1"
)

const allFeatures = `
replicas: 3
imagePullSecrets: [{name: registry}]
storage: {className: fast}
env: [{name: HTTPS_PROXY, value: "http://proxy.example.com:3128"}]
secrets: {clusterToken: own, tls: certificate, files: "123"}
spread: {requireZones: true}
nodeSelector: {pool: "true"}
tolerations: [{key: build, operator: Exists}]
priorityClassName: high
podAnnotations: {note: "a: b # {{ c }}"}
service: {port: 443, annotations: {a: b}}
route: {parentRefs: [{name: public}], hostnames: ["*.example.com"]}
networkPolicy: {clients: [{namespaceSelector: {}}]}
monitoring: {enabled: true, dashboard: true, job: staging, labels: {release: p}, runbookURL: "https://example.com/m/", tlsConfig: {serverName: example.com}}
backup: {claim: backups, args: [--verify]}
`

// fivePods is a release that allFeatures scales down.
const fivePods = "replicas: 5\nstorage: {className: fast}"

// The default needs no custom resources, no second worker and no existing Secret, and does not block draining a worker.
func TestDefaults(t *testing.T) {
	files, err := renderFiles("go", "", nil)
	check(t, err)
	got := slices.Sorted(maps.Keys(decode(t, files)))
	want := []string{"ConfigMap/go-modmirror-maintenance", "NetworkPolicy/go-modmirror", "Secret/go-modmirror-config", "Secret/go-modmirror-token", "Service/go-modmirror", "Service/go-modmirror-peers", "Service/go-modmirror-pods", "StatefulSet/go-modmirror"}
	if !slices.Equal(got, want) {
		t.Errorf("objects = %q, want %q", got, want)
	}
}

func TestRollingUpdate(t *testing.T) {
	plain, err := os.ReadFile("../../../deploy/kubernetes/modmirror.yaml")
	check(t, err)
	for name, o := range map[string]objects{"chart": render(t, allFeatures, nil), "manifest": decode(t, map[string]string{"plain.yaml": string(plain)})} {
		set := get[apps.StatefulSet](t, o, "modmirror").Spec
		pod := set.Template.Spec
		if set.MinReadySeconds <= 30 || *pod.TerminationGracePeriodSeconds <= 10+300+5 {
			t.Errorf("%s: an update does not wait for DNS caches or downloads", name)
		}
		if !get[core.Service](t, o, set.ServiceName).Spec.PublishNotReadyAddresses || set.PodManagementPolicy != apps.ParallelPodManagement {
			t.Errorf("%s: new nodes cannot find each other", name)
		}
		if memory := pod.Containers[0].Resources.Requests.Memory(); memory.Value() < 512<<20 {
			t.Errorf("%s: a node requests %v, want the 512Mi of docs/install.md", name, memory)
		}
		if set.PersistentVolumeClaimRetentionPolicy != nil {
			t.Errorf("%s: scaling can delete data", name)
		}
	}
}

func TestBucket(t *testing.T) {
	o := render(t, `
bucket: {url: "s3://acme/prod", region: eu-central-1, credentialsSecret: keys, cacheSize: 50GB, ownSumDB: true, restore: true}
serviceAccount: {annotations: {eks.amazonaws.com/role-arn: role}}`, nil)
	config := string(get[core.Secret](t, o, "modmirror-config").Data["modmirror.yaml"])
	for _, want := range []string{"bucket: s3://acme/prod", "bucket-region: eu-central-1", "cache-size: 50GB",
		"own-sumdb-bucket: true", "bucket-secret-key-file: /bucket/AWS_SECRET_ACCESS_KEY"} {
		if !strings.Contains(config, want) {
			t.Errorf("the configuration lacks %q:\n%s", want, config)
		}
	}
	pod := get[apps.StatefulSet](t, o, "modmirror").Spec.Template.Spec
	if get[core.ServiceAccount](t, o, pod.ServiceAccountName).Annotations["eks.amazonaws.com/role-arn"] != "role" {
		t.Error("the service account has no role")
	}
	if args := pod.InitContainers[1].Args; !slices.Contains(args, "s3://acme/prod") {
		t.Errorf("the restore has the arguments %q", args)
	}
	for _, c := range slices.Concat(pod.InitContainers, pod.Containers) {
		if !slices.ContainsFunc(c.VolumeMounts, func(m core.VolumeMount) bool { return m.MountPath == "/bucket" }) {
			t.Errorf("container %s has no keys", c.Name)
		}
		for _, m := range c.VolumeMounts {
			if m.Name != "data" && !slices.ContainsFunc(pod.Volumes, func(v core.Volume) bool { return v.Name == m.Name }) {
				t.Errorf("container %s mounts the unknown volume %s", c.Name, m.Name)
			}
		}
	}

	o = render(t, "bucket: {url: 's3://acme/prod'}\nserviceAccount: {name: own}", nil)
	if get[apps.StatefulSet](t, o, "modmirror").Spec.Template.Spec.ServiceAccountName != "own" || o["ServiceAccount/own"] != nil {
		t.Error("the chart does not use an existing service account")
	}
	render(t, "bucket: null\nserviceAccount: null", nil) // as with --reuse-values from an older chart
}

func TestNetwork(t *testing.T) {
	o := render(t, allFeatures, withSecrets(render(t, fivePods, nil)))
	set := get[apps.StatefulSet](t, o, "modmirror").Spec
	node := set.Template.Labels
	backup := get[batch.CronJob](t, o, "modmirror-backup").Spec.JobTemplate.Spec.Template.Labels
	drill := cronPod(t, o, "drill").Labels
	shrink := get[batch.Job](t, o, "modmirror-shrink").Spec.Template.Labels
	hook := get[core.Pod](t, o, checkPod).Labels
	rules := get[networking.NetworkPolicy](t, o, "modmirror").Spec
	selects := func(selector, pod labels.Set) bool { return selector.AsSelector().Matches(pod) }
	for name, s := range map[string]labels.Set{
		"StatefulSet":   set.Selector.MatchLabels,
		"zone spread":   set.Template.Spec.TopologySpreadConstraints[0].LabelSelector.MatchLabels,
		"Service":       get[core.Service](t, o, "modmirror").Spec.Selector,
		"peer Service":  get[core.Service](t, o, "modmirror-peers").Spec.Selector,
		"ready Service": get[core.Service](t, o, "modmirror-ready").Spec.Selector,
		"pod Service":   get[core.Service](t, o, "modmirror-pods").Spec.Selector,
		"budget":        get[policy.PodDisruptionBudget](t, o, "modmirror").Spec.Selector.MatchLabels,
		"PodMonitor":    get[monitoring.PodMonitor](t, o, "modmirror").Spec.Selector.MatchLabels,
		"NetworkPolicy": rules.PodSelector.MatchLabels,
	} {
		if !selects(s, node) || selects(s, backup) || selects(s, drill) || selects(s, shrink) || selects(s, hook) {
			t.Errorf("%s selects %v, want the nodes and no jobs", name, s)
		}
	}
	internal := rules.Ingress[1]
	if s := internal.From[0].PodSelector.MatchLabels; internal.Ports[0].Port.IntVal != 3001 || !selects(s, node) || !selects(s, backup) || !selects(s, drill) || !selects(s, shrink) || selects(s, nil) {
		t.Errorf("rule %v, want port 3001 for nodes and jobs only", internal)
	}
	if r := get[gateway.HTTPRoute](t, o, "modmirror").Spec.Rules[0]; *r.Timeouts.Request != "15m" || *r.BackendRefs[0].Port != 443 {
		t.Errorf("route to port %d with timeout %s", *r.BackendRefs[0].Port, *r.Timeouts.Request)
	}
	c := set.Template.Spec.Containers[0]
	for _, p := range []*core.Probe{c.StartupProbe, c.LivenessProbe, c.ReadinessProbe} {
		if p.HTTPGet.Scheme != core.URISchemeHTTPS || p.HTTPGet.Port.StrVal != c.Ports[0].Name {
			t.Errorf("probe %v, want HTTPS on the client port", p.HTTPGet)
		}
	}
}

// The Gateway of GKE rejects a route that has the field.
func TestRouteWithoutTimeout(t *testing.T) {
	for _, none := range []string{`""`, "null"} {
		o := render(t, "route: {parentRefs: [{name: public}], timeout: "+none+"}", nil)
		if r := get[gateway.HTTPRoute](t, o, "modmirror").Spec.Rules[0]; r.Timeouts != nil || len(r.BackendRefs) != 1 {
			t.Errorf("timeout: %s gives the rule %+v", none, r)
		}
	}
}

func TestIngress(t *testing.T) {
	o := render(t, allFeatures+`
ingress:
  hosts: [a.example.com, "*.example.org"]
  className: nginx
  tlsSecret: public
  annotations: {nginx.org/proxy-read-timeout: 1h}`, nil)
	ingress := get[networking.Ingress](t, o, "modmirror")

	for key, want := range map[string]string{
		"nginx.ingress.kubernetes.io/proxy-body-size":  "512m", // a zip has up to 500 MiB
		"nginx.ingress.kubernetes.io/backend-protocol": "HTTPS",
		"nginx.org/client-max-body-size":               "512m",
		"nginx.org/proxy-read-timeout":                 "1h",
	} {
		if got := ingress.Annotations[key]; got != want {
			t.Errorf("%s = %q, want %q", key, got, want)
		}
	}
	for i, host := range []string{"a.example.com", "*.example.org"} {
		rule := ingress.Spec.Rules[i]
		backend := rule.HTTP.Paths[0].Backend.Service
		port := get[core.Service](t, o, backend.Name).Spec.Ports[0].Port
		if rule.Host != host || ingress.Spec.TLS[0].Hosts[i] != host || backend.Port.Number != port {
			t.Errorf("Ingress %v, want %s with TLS, to port %d", &ingress.Spec, host, port)
		}
	}

	plain := get[networking.Ingress](t, render(t, edgeValues+"ingress: {hosts: [a.example.com]}", nil), "modmirror")
	if got := plain.Annotations["nginx.ingress.kubernetes.io/backend-protocol"]; got != "" {
		t.Errorf("without secrets.tls, the backend's protocol is %s, want the default", got)
	}
}

func TestMonitoring(t *testing.T) {
	o := render(t, allFeatures, nil)
	if r := get[monitoring.PodMonitor](t, o, "modmirror").Spec.PodMetricsEndpoints[0].RelabelConfigs[0]; r.TargetLabel != "job" || *r.Replacement != "staging" {
		t.Errorf("relabeling %+v does not set the job", r)
	}
	alerts := 0
	for _, g := range get[monitoring.PrometheusRule](t, o, "modmirror").Spec.Groups {
		for _, r := range g.Rules {
			alerts++
			if e := strings.ReplaceAll(r.Expr.StrVal, "cronjob=", ""); strings.Count(e, "job=") != strings.Count(e, `job="staging"`) || !strings.HasPrefix(r.Annotations["runbook_url"], "https://example.com/m/docs/") {
				t.Errorf("wrong job or runbook: %+v", r)
			}
		}
	}
	source, err := os.ReadFile("../../../deploy/prometheus/modmirror.rules.yml")
	check(t, err)
	const jobAlerts = 4
	if want := strings.Count(string(source), "- alert:") + jobAlerts; alerts != want {
		t.Errorf("%d alerts, want %d", alerts, want)
	}
	if !json.Valid([]byte(get[core.ConfigMap](t, o, "modmirror-dashboard").Data["modmirror.json"])) {
		t.Error("the dashboard is not JSON")
	}
}

func TestUpgrade(t *testing.T) {
	first := render(t, "replicas: 3", nil)
	if !reflect.DeepEqual(first, render(t, "replicas: 3", first)) {
		t.Error("an upgrade without changes replaces the token, or changes another object")
	}
	if reflect.DeepEqual(first, render(t, "replicas: 3", nil)) {
		t.Error("two installs have the same token")
	}
	const set = "StatefulSet/modmirror"
	if reflect.DeepEqual(first[set], render(t, "replicas: 3\nconfig: {offline: true}", first)[set]) {
		t.Error("a new configuration does not restart the pods")
	}
	files, err := renderFiles("modmirror", "replicas: 1", first)
	check(t, err)
	if notes := files["modmirror/templates/NOTES.txt"]; !strings.Contains(notes, "delete pvc data-modmirror-1 data-modmirror-2\n") {
		t.Errorf("notes after scaling down:\n%s", notes)
	}
	// The claims of pods that were stopped with kubectl are not leftovers.
	*get[apps.StatefulSet](t, first, "modmirror").Spec.Replicas = 0
	first["PersistentVolumeClaim/data-modmirror-2"] = &core.PersistentVolumeClaim{}
	render(t, "replicas: 3", first)
}

func TestRefusedValues(t *testing.T) {
	installed := render(t, "", nil)
	installed["PersistentVolumeClaim/data-modmirror-4"] = &core.PersistentVolumeClaim{}
	for values, want := range map[string]string{
		"replicas: 2":                         "1, 3, 5",
		"replicas: 5":                         "delete pvc data-modmirror-4",
		"replicaCount: 3":                     "replicaCount",
		"storage: {size: 100GB}":              "/storage/size",
		"config: {listen: ':80'}":             "set by the chart",
		"route: {hostnames: [a.example.com]}": "needs route.parentRefs",
		"bucket: {cacheSize: 50GB}":           "needs bucket.url",
		"bucket: {url: 's3://a'}\nconfig: {bucket: 's3://b'}": "remove one of them",
		"backup: {restore: true}":                             "needs backup.claim",
		"replicas: 3\nbackup: {restore: true, claim: b}":      "needs replicas=1",
		"secrets: {tls: a}\nmonitoring: {enabled: true}":      "serverName",

		"ingress: {className: nginx}":                                "needs ingress.hosts",
		"ingress: {hosts: ['https://a.example.com']}":                "/ingress/hosts",
		"drill: {size: 100GB}":                                       "/drill/size",
		"maintenance: {pods: [modmirror-1]}":                         "the pods are modmirror-0",
		"maintenance: {restoreTo: modmirror-0}":                      "not in maintenance.pods",
		"maintenance: {pods: [modmirror-0], restoreTo: modmirror-0}": "needs backup.claim",
	} {
		if _, err := renderFiles("modmirror", values, installed); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: error = %v, want %q", values, err, want)
		}
	}
}

const edges = "edge: {centre: 'https://goproxy.example.com', tokenSecret: token}\n"

// podsOf returns all pods and pod templates, by the key of their object.
func podsOf(o objects) map[string]core.PodTemplateSpec {
	pods := map[string]core.PodTemplateSpec{}
	for key, object := range o {
		switch v := object.(type) {
		case *apps.StatefulSet:
			pods[key] = v.Spec.Template
		case *apps.Deployment:
			pods[key] = v.Spec.Template
		case *batch.Job:
			pods[key] = v.Spec.Template
		case *batch.CronJob:
			pods[key] = v.Spec.JobTemplate.Spec.Template
		case *core.Pod:
			pods[key] = core.PodTemplateSpec{ObjectMeta: v.ObjectMeta, Spec: v.Spec}
		}
	}
	return pods
}

func TestNodesAndEdgesGetSettingsForTraces(t *testing.T) {
	const values = `
config: {otlp-endpoint: "https://collector:4318", otlp-header-file: /secrets/otlp-headers}
secrets: {files: files}
`
	for key, more := range map[string]string{"StatefulSet/modmirror": "", "Deployment/modmirror": edges} {
		o := render(t, more+values, nil)
		settings := string(get[core.Secret](t, o, "modmirror-config").Data["modmirror.yaml"])
		if !strings.Contains(settings, "otlp-endpoint: https://collector:4318") {
			t.Errorf("%s: the settings have no endpoint:\n%s", key, settings)
		}

		mounts := podsOf(o)[key].Spec.Containers[0].VolumeMounts
		if !slices.ContainsFunc(mounts, func(m core.VolumeMount) bool { return m.MountPath == "/secrets" }) {
			t.Errorf("%s: mounts = %v, want one at /secrets", key, mounts)
		}
	}
}

func TestGracePeriodFollowsDrainDelay(t *testing.T) {
	for values, want := range map[string]int64{
		"replicas: 3":                       10,
		edges:                               10,
		"drainDelaySeconds: 120":            120,
		"replicas: 3\ndrainDelaySeconds: 0": 0,
		edges + "drainDelaySeconds: 60":     60,
	} {
		for _, pod := range podsOf(render(t, values, nil)) {
			args, grace := pod.Spec.Containers[0].Args, *pod.Spec.TerminationGracePeriodSeconds
			if !slices.Contains(args, fmt.Sprintf("--drain-delay=%ds", want)) || grace != want+330 {
				t.Errorf("%q: got %q and a grace period of %d s, want a delay of %d s, and 330 s more", values, args, grace, want)
			}
		}
	}
}

func TestPodValuesReachEveryPod(t *testing.T) {
	const values = `
enabled: true
podLabels: {example.com/team: "true"}
extraVolumes: [{name: ca, configMap: {name: ca}}]
extraVolumeMounts: [{name: ca, mountPath: /ca}]
podSecurityContext: {runAsUser: null, runAsGroup: null, fsGroup: null}
`
	const restore = "maintenance: {pods: [modmirror-0], restoreTo: modmirror-0}"
	pods := podsOf(render(t, allFeatures+values+restore, withSecrets(render(t, fivePods, nil))))
	maps.Copy(pods, podsOf(render(t, edges+values, nil)))
	if len(pods) != 7 {
		t.Errorf("got %d kinds of pod, want 7", len(pods))
	}

	for key, pod := range pods {
		hasVolume := slices.ContainsFunc(pod.Spec.Volumes, func(v core.Volume) bool { return v.Name == "ca" })
		if pod.Labels["example.com/team"] != "true" || !hasVolume {
			t.Errorf("%s has the labels %v and the volumes %v, want the extra ones", key, pod.Labels, pod.Spec.Volumes)
		}
		if s := pod.Spec.SecurityContext; s.RunAsUser != nil || s.RunAsGroup != nil || s.FSGroup != nil {
			t.Errorf("%s has the security context %v, want no ids, as for OpenShift", key, s)
		}

		for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
			if !slices.ContainsFunc(c.VolumeMounts, func(m core.VolumeMount) bool { return m.MountPath == "/ca" }) {
				t.Errorf("%s: container %s mounts %v, want /ca too", key, c.Name, c.VolumeMounts)
			}
		}
	}

	if _, err := renderFiles("modmirror", "podLabels: {app.kubernetes.io/component: node}", nil); err == nil {
		t.Error("got no error for a label that would send clients to the pods of jobs")
	}
}

func TestGatewayOfGKEChecksReadiness(t *testing.T) {
	const route = "route: {parentRefs: [{name: public}]}\n"
	for values, want := range map[string]string{
		route:                                 "httpHealthCheck",
		route + edges:                         "httpHealthCheck",
		route + "secrets: {tls: certificate}": "httpsHealthCheck",
	} {
		files, err := renderFiles("modmirror", values, nil, "networking.gke.io/v1/HealthCheckPolicy")
		check(t, err)

		var got string
		for doc := range strings.SplitSeq(files["modmirror/templates/network.yaml"], "\n---\n") {
			object, err := loader.LoadValues(strings.NewReader(doc))
			check(t, err)
			if object["kind"] == "HealthCheckPolicy" {
				got, _, _ = unstructured.NestedString(object, "spec", "default", "config", want, "requestPath")
			}
		}
		if got != "/readyz" {
			t.Errorf("%q: %s has the path %q, want /readyz", values, want, got)
		}
	}
}
