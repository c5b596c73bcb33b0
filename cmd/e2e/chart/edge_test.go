package chart

import (
	"maps"
	"slices"
	"strings"
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/labels"
)

const edgeValues = "edge: {centre: 'https://goproxy.example.com', tokenSecret: edge-token}\n"

// Edges have no claim, no cluster token and no internal port.
func TestEdgeObjects(t *testing.T) {
	o := render(t, edgeValues+"secrets: {tls: certificate}\nmonitoring: {enabled: true, tlsConfig: {serverName: a}}", nil)
	got := slices.Sorted(maps.Keys(o))
	want := []string{"Deployment/modmirror", "NetworkPolicy/modmirror", "PodDisruptionBudget/modmirror",
		"PodMonitor/modmirror", "PrometheusRule/modmirror", "Secret/modmirror-config", "Service/modmirror",
		"Service/modmirror-pods"}
	if !slices.Equal(got, want) {
		t.Errorf("objects = %q, want %q", got, want)
	}
	deployment := get[apps.Deployment](t, o, "modmirror").Spec
	if deployment.Strategy.RollingUpdate.MaxUnavailable.IntValue() != 0 {
		t.Error("a rollout during an outage of the centre stops an edge that can serve")
	}
	pod := deployment.Template
	for _, v := range pod.Spec.Volumes {
		if v.EmptyDir == nil && v.Secret == nil {
			t.Errorf("volume %s is neither empty nor a Secret", v.Name)
		}
	}
	c := pod.Spec.Containers[0]
	if r := c.Resources.Requests; r.StorageEphemeral().String() != "27Gi" || r.Memory().IsZero() {
		t.Errorf("requests = %v, want room for the cache, and the default memory", r)
	}
	if c.ReadinessProbe.HTTPGet.Scheme != core.URISchemeHTTPS || !slices.Contains(c.Args, "--listen-cert=/tls/tls.crt") {
		t.Errorf("no HTTPS with the arguments %q", c.Args)
	}
	if !labels.Set(get[core.Service](t, o, "modmirror").Spec.Selector).AsSelector().Matches(labels.Set(pod.Labels)) {
		t.Error("the Service does not select the edges")
	}
	if rules := get[networking.NetworkPolicy](t, o, "modmirror").Spec.Ingress; len(rules) != 1 {
		t.Errorf("ingress = %v, want only the client port", rules)
	}
	alerts := alertNames(t, o)
	if slices.Contains(alerts, "ModmirrorPolicyOutdated") || !slices.Contains(alerts, "ModmirrorProblem") {
		t.Errorf("alerts = %q, want all that do not compare the edges", alerts)
	}
	files, err := renderFiles("modmirror", edgeValues, nil)
	check(t, err)
	if notes := files["modmirror/templates/NOTES.txt"]; strings.Contains(notes, "statefulset") {
		t.Errorf("notes:\n%s", notes)
	}
}

func TestEdgeRefusedValues(t *testing.T) {
	for values, want := range map[string]string{
		"edge: {centre: 'https://a.example.com'}":     "needs edge.tokenSecret",
		"edge: {centre: 'https://u:p@a.example.com'}": "/edge/centre",
		"edge: {tokenSecret: a}":                      "needs edge.centre",
		"edge: {cacheSize: 20Gi}":                     "/edge/cacheSize",
		edgeValues + "replicas: 3":                    "set edge.replicas",
		edgeValues + "backup: {claim: b}":             "no data of its own",
		edgeValues + "maintenance: {pods: [a]}":       "no data of its own",
		edgeValues + "config: {cache-size: 1GB}":      "set edge.cacheSize",
	} {
		if _, err := renderFiles("modmirror", values, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: error = %v, want %q", values, err, want)
		}
	}
	cluster := render(t, "edge: null", nil) // as with --reuse-values from an older chart
	if _, err := renderFiles("modmirror", edgeValues, cluster); err == nil || !strings.Contains(err.Error(), "would stop it") {
		t.Errorf("edges in the release of a cluster: error = %v", err)
	}
}
