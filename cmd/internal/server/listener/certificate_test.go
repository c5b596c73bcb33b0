package listener

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
)

// issue makes dir with a certificate for name that expires at until, and its key.
func issue(t *testing.T, dir, name string, until time.Time) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	tmpl := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, NotBefore: until.Add(-48 * time.Hour), NotAfter: until}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(dir, "tls.crt"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	write(t, filepath.Join(dir, "tls.key"), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}))
}

func write(t *testing.T, path string, b []byte) {
	t.Helper()
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

// opened is a certificate and key whose files are in dir, with the alarms raised for them.
type opened struct {
	*Certificate
	metrics *prometheus.Registry
	alarms  []string
}

func open(t *testing.T, dir string) *opened {
	t.Helper()
	o := &opened{metrics: prometheus.NewRegistry()}
	var err error
	o.Certificate, err = OpenCertificate(CertificateConfig{Cert: filepath.Join(dir, "tls.crt"), Key: filepath.Join(dir, "tls.key"), Log: slog.New(slog.DiscardHandler), Metrics: o.metrics,
		Alarm: func(format string, args ...any) { o.alarms = append(o.alarms, fmt.Sprintf(format, args...)) }})
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func (o *opened) name(t *testing.T) string {
	t.Helper()
	cert, err := o.TLS().GetCertificate(nil)
	if err != nil {
		t.Fatal(err)
	}
	return cert.Leaf.Subject.CommonName
}

// Kubernetes puts the files of a secret into a new directory, and replaces the link to it.
func TestReplacedLink(t *testing.T) {
	dir := t.TempDir()
	until := time.Now().Add(24 * time.Hour).Truncate(time.Second)
	issue(t, filepath.Join(dir, "1"), "old", until)
	issue(t, filepath.Join(dir, "2"), "new", until.Add(time.Hour))
	link := filepath.Join(dir, "data")
	if err := os.Symlink("1", link); err != nil {
		t.Fatal(err)
	}
	o := open(t, link)
	o.reload()
	if got := o.name(t); got != "old" {
		t.Fatalf("certificate %q, want old", got)
	}
	if err := os.Symlink("2", link+"-new"); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(link+"-new", link); err != nil {
		t.Fatal(err)
	}
	o.reload()
	if got := o.name(t); got != "new" {
		t.Errorf("certificate %q after the link was replaced, want new", got)
	}
	want := fmt.Sprintf("# HELP %[1]s When the certificate of the client port expires.\n# TYPE %[1]s gauge\n%[1]s %[2]v\n",
		"modmirror_listen_certificate_expires_timestamp_seconds", float64(until.Add(time.Hour).Unix()))
	want += fmt.Sprintf("# HELP %[1]s How long before the certificate expires the node warns.\n"+
		"# TYPE %[1]s gauge\n%[1]s 8640\n", "modmirror_listen_certificate_notice_seconds")
	if err := testutil.GatherAndCompare(o.metrics, strings.NewReader(want)); err != nil {
		t.Error(err)
	}
	if len(o.alarms) > 0 {
		t.Errorf("alarms: %q", o.alarms)
	}
}

// A broken pair keeps the old one in use, and raises one alarm. There is no alarm if the second
// file follows the first soon.
func TestBrokenPair(t *testing.T) {
	dir, fresh := t.TempDir(), t.TempDir()
	issue(t, dir, "old", time.Now().Add(time.Hour))
	issue(t, fresh, "new", time.Now().Add(time.Hour))
	o := open(t, dir)
	move := func(name string) {
		if err := os.Rename(filepath.Join(fresh, name), filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	move("tls.crt")
	o.reload()
	if got := o.name(t); got != "old" || len(o.alarms) > 0 {
		t.Errorf("between the two files: certificate %q, alarms %q; want old and none", got, o.alarms)
	}
	for range 3 {
		o.reload()
	}
	if got := o.name(t); got != "old" || len(o.alarms) != 1 || !strings.Contains(o.alarms[0], "are not a matching certificate and key") {
		t.Errorf("the key does not come: certificate %q, alarms %q; want old and one", got, o.alarms)
	}
	move("tls.key")
	o.reload()
	if got := o.name(t); got != "new" {
		t.Errorf("certificate %q after both files, want new", got)
	}
	if err := os.Remove(filepath.Join(dir, "tls.key")); err != nil {
		t.Fatal(err)
	}
	o.reload()
	o.reload()
	if got := o.name(t); got != "new" || len(o.alarms) != 2 {
		t.Errorf("the key is gone: certificate %q, alarms %q; want new and two", got, o.alarms)
	}
}

func TestExpiredIsAnAlarm(t *testing.T) {
	dir := t.TempDir()
	issue(t, dir, "late", time.Now().Add(-time.Hour))
	if o := open(t, dir); len(o.alarms) != 1 || !strings.Contains(o.alarms[0], "expired at") {
		t.Errorf("alarms %q, want one", o.alarms)
	}
}

// A certificate is a problem when it has expired, or is about to.
func TestExpiry(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Now()
	for _, test := range []struct {
		life, left time.Duration
		want       string
	}{
		{90 * day, 8 * day, "<nil>"},
		{90 * day, 6 * day, "expires"},
		{32 * day, 3 * day, "<nil>"},
		{day, 3 * time.Hour, "<nil>"},
		{day, time.Hour, "expires"},
		{day, -time.Second, "expired"},
	} {
		leaf := &x509.Certificate{NotBefore: now.Add(test.left - test.life), NotAfter: now.Add(test.left)}
		if got := fmt.Sprint(Expiry(leaf, "port", now)); !strings.Contains(got, test.want) {
			t.Errorf("%v of %v left: %s, want %s", test.left, test.life, got, test.want)
		}
	}
}

// A client that uses plain HTTP gets advice, even after a long request. A TLS client gets HTTP/2.
func TestPlainHTTP(t *testing.T) {
	dir := t.TempDir()
	issue(t, dir, "mirror", time.Now().Add(time.Hour))
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Proto) }))
	srv.Listener.Close()
	srv.Listener, srv.TLS, srv.EnableHTTP2 = ExplainTLS(ln), open(t, dir).TLS(), true
	srv.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo)
	srv.StartTLS()
	defer srv.Close()

	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+ln.Addr().String()+"/example.com/m/@v/list", nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Cookie", strings.Repeat("x", 20_000))
	status, body := do(t, http.DefaultClient, req)
	if status != http.StatusBadRequest || !strings.Contains(body, "write https://") {
		t.Errorf("plain HTTP: %d %q, want 400 with an explanation", status, body)
	}

	client := &http.Client{Transport: &http.Transport{ForceAttemptHTTP2: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	defer client.CloseIdleConnections()
	req, err = http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+ln.Addr().String(), nil)
	if err != nil {
		t.Fatal(err)
	}
	if status, body := do(t, client, req); status != http.StatusOK || body != "HTTP/2.0" {
		t.Errorf("TLS: %d %q, want HTTP/2.0", status, body)
	}
}

func do(t *testing.T, client *http.Client, req *http.Request) (int, string) {
	t.Helper()
	resp, err := client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(body)
}
