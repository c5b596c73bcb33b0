package listener

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/base/expiry"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/task"
	"modmirror/mirror/base/textfile"
)

const reloadEvery = 10 * time.Second

// CertificateConfig configures a [Certificate]. All fields are required.
type CertificateConfig struct {
	Cert, Key string
	Log       *slog.Logger
	Metrics   prometheus.Registerer
	Alarm     func(format string, args ...any) // alerts the operator
}

// Certificate is the TLS certificate of the client port, which is reloaded when its files change.
//
// There are two PEM files: the certificate with its chain, and the key. They may be replaced by
// swapping symlinks, as Kubernetes does, or written one after the other, as ACME clients do. New
// connections get the new certificate within 10 s. If the new key does not match the new
// certificate, the old pair stays in use.
type Certificate struct {
	config  CertificateConfig
	current atomic.Pointer[tls.Certificate]
	// reloadFailing is true if the files on disk have changed but cannot be loaded, so the old
	// certificate is still in use.
	reloadFailing atomic.Bool

	// Only reload uses these fields.
	cert, key []byte // the PEM data of the current certificate
	lastError string // the error of the last load, or ""
	// reportedError is the last error that raised an alarm. It prevents duplicate alarms.
	reportedError string
}

// OpenCertificate loads the certificate and key files. It fails if the key does not match the
// certificate.
func OpenCertificate(c CertificateConfig) (*Certificate, error) {
	p := &Certificate{config: c}
	if err := p.load(); err != nil {
		return nil, err
	}

	var set metric.Set
	set.GaugeFunc("modmirror_listen_certificate_expires_timestamp_seconds",
		"When the certificate of the client port expires.",
		func() float64 { return float64(p.current.Load().Leaf.NotAfter.Unix()) })
	set.GaugeFunc("modmirror_listen_certificate_notice_seconds", "How long before the certificate expires the node warns.",
		func() float64 { return expiry.OfCertificate(p.current.Load().Leaf, expiry.Monitored).Notice.Seconds() })
	set.MustRegister(c.Metrics)

	if until := p.current.Load().Leaf.NotAfter; time.Now().After(until) {
		c.Alarm("the certificate in %s expired at %s: clients refuse it", c.Cert, until.Format(time.RFC3339))
	}
	return p, nil
}

// TLS returns a server configuration that uses the current certificate and supports HTTP/2.
func (p *Certificate) TLS() *tls.Config {
	return &tls.Config{
		MinVersion:     tls.VersionTLS12,
		NextProtos:     []string{"h2", "http/1.1"},
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return p.current.Load(), nil },

		GetConfigForClient: batchIfHTTP2,
		// Small initial records would not help, because the go command waits for the whole file.
		DynamicRecordSizingDisabled: true,
	}
}

// Err returns an error if the operator must renew or fix the certificate. The message contains no
// file names.
func (p *Certificate) Err(now time.Time) error {
	leaf := p.current.Load().Leaf
	if p.reloadFailing.Load() && !now.After(leaf.NotAfter) {
		return errors.New("the new certificate of the client port cannot be used, and the old one stays in use; see the node's log")
	}
	return Expiry(leaf, "client port", now)
}

// Expiry returns an error if a certificate has expired, or if its renewal is overdue.
func Expiry(leaf *x509.Certificate, port string, now time.Time) error {
	end := expiry.OfCertificate(leaf, expiry.Monitored)
	if warning := end.Warning("the certificate of the "+port, now); warning != "" {
		return errors.New(warning + "; renew it")
	}
	return nil
}

// Run periodically reloads the certificate and key until ctx is done.
func (p *Certificate) Run(ctx context.Context) {
	for task.Sleep(ctx, reloadEvery) {
		p.reload()
	}
}

// reload loads the files again. It raises an alarm only if the same error occurs twice in a row,
// because the first attempt may have caught the files in the middle of an update.
func (p *Certificate) reload() {
	err := p.load()
	if err == nil {
		p.lastError = ""
		p.reportedError = ""
		p.reloadFailing.Store(false)
		return
	}

	text := err.Error()
	if text == p.lastError && text != p.reportedError {
		p.reportedError = text
		p.reloadFailing.Store(true)
		p.config.Log.Error("the new certificate of the client port cannot be used, the old one stays in use",
			"until", p.current.Load().Leaf.NotAfter, "err", err)
		p.config.Alarm("the new certificate of the client port cannot be used, the old one stays in use: %v", err)
	}
	p.lastError = text
}

func (p *Certificate) load() error {
	cert, errCert := textfile.Read(p.config.Cert, textfile.MaxSize)
	key, errKey := textfile.Read(p.config.Key, textfile.MaxSize)
	if err := errors.Join(errCert, errKey); err != nil {
		return err
	}
	if p.current.Load() != nil && bytes.Equal(cert, p.cert) && bytes.Equal(key, p.key) {
		return nil
	}

	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return fmt.Errorf("%s and %s are not a matching certificate and key: %w", p.config.Cert, p.config.Key, err)
	}

	if p.current.Swap(&pair) != nil {
		p.config.Log.Info("the certificate of the client port was reloaded", "until", pair.Leaf.NotAfter)
	}
	p.cert = cert
	p.key = key
	return nil
}
