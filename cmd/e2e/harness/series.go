package harness

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/server/listener"
	"modmirror/mirror/base/fairshare"
)

// InProcess is a node that runs in the process of a test.
type InProcess interface {
	Metrics() *prometheus.Registry
	Close() error
}

// Series returns the labels that Prometheus has for each metric of a node, by name.
func Series(t *testing.T, open func(config.Node) (InProcess, error)) map[string][]string {
	t.Helper()
	have := map[string][]string{"up": nil, "ALERTS": {"alertstate"}} // Prometheus' own
	for name, m := range MetricsOf(t, OpenWithAllMetrics(t, open)) {
		have[name] = append(m.Labels, "job", "instance")
	}
	return have
}

// OpenWithAllMetrics opens a node with every feature that adds metrics, until the test ends.
func OpenWithAllMetrics[N InProcess](t *testing.T, open func(config.Node) (N, error)) N {
	t.Helper()
	dir := t.TempDir()
	key := filepath.Join(dir, "key")
	if err := os.WriteFile(key, []byte("key"), 0o600); err != nil {
		t.Fatal(err)
	}

	var c config.Node
	fs := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	c.Flags(fs)
	settings := fmt.Sprintf(`{data-dir: %q, listen: "localhost:0", peer-listen: "localhost:0", upstream: %q,
follow: "http://localhost:1", private: [{match: corp.example, upstream: %[2]q}],
bucket: "s3://test", bucket-endpoint: "http://localhost:1", bucket-access-key-file: %[3]q, bucket-secret-key-file: %[3]q,
cache-size: 1GB}`, filepath.Join(dir, "data"), "file://"+dir, key)
	if err := errors.Join(config.FromYAML(fs, new(config.Node).Flags, "settings", []byte(settings)), c.Validate()); err != nil {
		t.Fatal(err)
	}

	n, err := open(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})

	fairshare.NewConns(nil, 1, 1, n.Metrics())
	NewAuthority(t, dir)
	_, err = listener.OpenCertificate(listener.CertificateConfig{Cert: filepath.Join(dir, "ca.pem"), Key: filepath.Join(dir, "ca.key"),
		Log: slog.New(slog.DiscardHandler), Metrics: n.Metrics(), Alarm: t.Logf})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// Metric is what a node says about one of its metrics.
type Metric struct {
	Help   string
	Labels []string
}

// MetricsOf returns the metrics of a node by name, also those that have no value yet.
func MetricsOf(t *testing.T, n InProcess) map[string]Metric {
	t.Helper()
	descs := make(chan *prometheus.Desc)
	go func() {
		n.Metrics().Describe(descs)
		close(descs)
	}()

	all := map[string]Metric{}
	for d := range descs {
		m := descForm.FindStringSubmatch(d.String())
		if m == nil {
			t.Errorf("a metric of unknown form: %s", d)
			continue
		}

		help, _ := strconv.Unquote(m[2]) // descForm matches only a quoted string
		metric := Metric{Help: help}
		for _, l := range append(constForm.FindAllStringSubmatch(m[3], -1), labelForm.FindAllStringSubmatch(m[4], -1)...) {
			metric.Labels = append(metric.Labels, l[1])
		}
		slices.Sort(metric.Labels)
		all[m[1]] = metric
	}
	return all
}

// These expressions parse Desc.String, because a Desc exports no fields.
var (
	descForm  = regexp.MustCompile(`fqName: "(\w+)", help: ("(?:[^"\\]|\\.)*"), .*constLabels: \{(.*?)\}, variableLabels: \{(.*?)\}`)
	constForm = regexp.MustCompile(`(\w+)="`)
	labelForm = regexp.MustCompile(`(\w+)`)
)
