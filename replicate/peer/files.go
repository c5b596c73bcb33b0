package peer

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"modmirror/mirror/base/textfile"
)

// fileCredentials are loaded from files that the operator provides, and reloaded at most once a
// second. If the files do not match each other, as can happen during an update, the previous
// credentials stay in use.
type fileCredentials struct {
	caFile, certFile, keyFile string
	now                       func() time.Time
	log                       *slog.Logger

	mu sync.Mutex
	// readAt is when the files were last read. It and the fields below are guarded by mu.
	readAt  time.Time
	loaded  [3][]byte // contents of the CA, certificate and key files that are in use
	leaf    *tls.Certificate
	roots   *x509.CertPool
	lastErr string // the most recently logged error, kept to avoid repeating it
}

const rereadInterval = time.Second

// FromFiles loads credentials from three PEM files: the CA certificate, this node's certificate and
// its key. The CA must sign certificates only for this cluster's nodes. log may be nil.
func FromFiles(ca, cert, key string, log *slog.Logger) (Credentials, error) {
	return fromFiles(ca, cert, key, log, time.Now)
}

func fromFiles(ca, cert, key string, log *slog.Logger, now func() time.Time) (*fileCredentials, error) {
	log = cmp.Or(log, slog.New(slog.DiscardHandler))
	c := &fileCredentials{caFile: ca, certFile: cert, keyFile: key, now: now, log: log}
	if err := c.load(); err != nil {
		return nil, err
	}
	c.readAt = now()
	return c, nil
}

func (c *fileCredentials) Name() string { return filesLabel }

func (c *fileCredentials) Certificate() (*tls.Certificate, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refresh()
	return c.leaf, nil
}

func (c *fileCredentials) Roots() *x509.CertPool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refresh()
	return c.roots
}

// refresh reloads the files, unless they were read within the last rereadInterval. The caller must
// hold c.mu.
func (c *fileCredentials) refresh() {
	now := c.now()
	if d := now.Sub(c.readAt); d >= 0 && d < rereadInterval {
		return
	}
	c.readAt = now

	err := c.load()
	switch {
	case err == nil:
		c.lastErr = ""
	case err.Error() != c.lastErr:
		c.lastErr = err.Error()
		c.log.Warn("certificate files cannot be used; the previous ones stay in use", "err", err)
	}
}

// load reads the files, and replaces the credentials if the contents have changed and are valid.
func (c *fileCredentials) load() error {
	var contents [3][]byte
	for i, name := range []string{c.caFile, c.certFile, c.keyFile} {
		b, err := textfile.Read(name, textfile.MaxSize)
		if err != nil {
			return fmt.Errorf("read certificates: %w", err)
		}
		contents[i] = b
	}
	if slices.EqualFunc(contents[:], c.loaded[:], bytes.Equal) {
		return nil
	}

	caPEM, certPEM, keyPEM := contents[0], contents[1], contents[2]
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(caPEM) {
		return fmt.Errorf("%s: no certificate in it: it must hold the CA certificate in PEM", c.caFile)
	}
	leaf, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return fmt.Errorf("%s and %s are not a matching certificate and key: %w", c.certFile, c.keyFile, err)
	}
	if err := c.checkLeaf(&leaf, roots); err != nil {
		return err
	}

	if c.leaf != nil {
		c.log.Info("certificate files were read again", "until", leaf.Leaf.NotAfter)
	}
	c.loaded = contents
	c.leaf = &leaf
	c.roots = roots
	return nil
}

// checkLeaf verifies leaf as other nodes would, but ignores its dates: our clock may be wrong.
func (c *fileCredentials) checkLeaf(leaf *tls.Certificate, roots *x509.CertPool) error {
	for _, use := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		opts := x509.VerifyOptions{
			Roots:         roots,
			Intermediates: intermediates(leaf.Certificate),
			KeyUsages:     []x509.ExtKeyUsage{use},
			CurrentTime:   leaf.Leaf.NotBefore.Add(time.Second),
		}
		if _, err := leaf.Leaf.Verify(opts); err != nil {
			return fmt.Errorf("%s: the authority in %s does not certify it for both a server and a client, and a node is both: %w",
				c.certFile, c.caFile, err)
		}
	}
	return nil
}

func intermediates(chain [][]byte) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, der := range chain[1:] {
		if cert, err := x509.ParseCertificate(der); err == nil {
			pool.AddCert(cert)
		}
	}
	return pool
}
