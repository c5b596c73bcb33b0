package harness

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// Authority signs certificates for a test.
type Authority struct {
	t    *testing.T
	Dir  string
	Cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// NewAuthority creates a certificate authority, and writes ca.pem and ca.key to dir.
func NewAuthority(t *testing.T, dir string) *Authority {
	t.Helper()
	a := &Authority{t: t, Dir: dir}
	a.Cert, a.key = a.Issue("ca", time.Now().Add(time.Hour))
	return a
}

// Issue creates a certificate for localhost and any additional IP addresses, and writes it to
// name.pem and name.key.
func (a *Authority) Issue(name string, until time.Time, ips ...net.IP) (*x509.Certificate, *ecdsa.PrivateKey) {
	a.t.Helper()
	return a.issue(name, until, nil, ips)
}

// Server is like [Authority.Issue], but takes additional host names and returns a certificate that
// a test server can use directly.
func (a *Authority) Server(name string, hosts ...string) tls.Certificate {
	a.t.Helper()
	cert, key := a.issue(name, a.Cert.NotAfter, hosts, nil)
	return tls.Certificate{Certificate: [][]byte{cert.Raw}, PrivateKey: key}
}

// Env returns environment variables that make git and Go programs trust only this authority.
func (a *Authority) Env() []string {
	file := filepath.Join(a.Dir, "ca.pem")
	empty := a.t.TempDir()
	return []string{
		"SSL_CERT_FILE=" + file,
		"GIT_SSL_CAINFO=" + file,
		"SSL_CERT_DIR=" + empty,
		"GIT_SSL_CAPATH=" + empty,
	}
}

func (a *Authority) issue(name string, until time.Time, hosts []string,
	ips []net.IP) (*x509.Certificate, *ecdsa.PrivateKey) {
	a.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		a.t.Fatal(err)
	}
	serial, err := rand.Int(rand.Reader, big.NewInt(1<<62))
	if err != nil {
		a.t.Fatal(err)
	}

	tmpl := &x509.Certificate{
		SerialNumber: serial,
		Subject:      pkix.Name{CommonName: name},
		NotBefore:    time.Now().Add(-2 * time.Hour), // with an hour left, no warning is due
		NotAfter:     until,
		DNSNames:     append([]string{"localhost"}, hosts...),
		IPAddresses:  append([]net.IP{net.IPv4(127, 0, 0, 1)}, ips...),
		ExtKeyUsage:  []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
	}
	parent, signer := a.Cert, a.key
	if parent == nil { // the first certificate is the authority's own, and is self-signed
		tmpl.IsCA = true
		tmpl.BasicConstraintsValid = true
		tmpl.KeyUsage = x509.KeyUsageCertSign
		tmpl.ExtKeyUsage = nil
		parent, signer = tmpl, key
	}

	der, err := x509.CreateCertificate(rand.Reader, tmpl, parent, key.Public(), signer)
	if err != nil {
		a.t.Fatal(err)
	}
	priv, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		a.t.Fatal(err)
	}

	a.write(name+".key", &pem.Block{Type: "PRIVATE KEY", Bytes: priv})
	a.write(name+".pem", &pem.Block{Type: "CERTIFICATE", Bytes: der})

	cert, err := x509.ParseCertificate(der)
	if err != nil {
		a.t.Fatal(err)
	}
	return cert, key
}

func (a *Authority) write(name string, b *pem.Block) {
	a.t.Helper()
	if err := os.WriteFile(filepath.Join(a.Dir, name), pem.EncodeToMemory(b), 0o600); err != nil {
		a.t.Fatal(err)
	}
}
