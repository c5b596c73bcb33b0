package harness

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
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

// Series opens a node with every feature that adds metrics, and returns their labels by name.
func Series(t *testing.T, open func(config.Node) (InProcess, error)) map[string][]string {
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
	have := map[string][]string{"up": nil, "ALERTS": {"alertstate"}} // Prometheus' own
	descs := make(chan *prometheus.Desc)
	go func() {
		n.Metrics().Describe(descs)
		close(descs)
	}()
	for d := range descs {
		m := descForm.FindStringSubmatch(d.String())
		if m == nil {
			t.Errorf("a metric of unknown form: %s", d)
			continue
		}
		for _, l := range append(constForm.FindAllStringSubmatch(m[2], -1), labelForm.FindAllStringSubmatch(m[3], -1)...) {
			have[m[1]] = append(have[m[1]], l[1])
		}
		have[m[1]] = append(have[m[1]], "job", "instance")
	}
	return have
}

// These expressions parse Desc.String, because a Desc exports no fields.
var (
	descForm  = regexp.MustCompile(`fqName: "(\w+)", .*constLabels: \{(.*?)\}, variableLabels: \{(.*?)\}`)
	constForm = regexp.MustCompile(`(\w+)="`)
	labelForm = regexp.MustCompile(`(\w+)`)
)
