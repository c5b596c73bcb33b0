package setup

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// validity is the first and the last day of a certificate, counted from today.
type validity struct{ from, to int }

// writeKeyPair writes a new tls.key to dir, and its tls.crt.
func writeKeyPair(t *testing.T, dir string, v validity) {
	public, key, _ := ed25519.GenerateKey(nil)
	c := &x509.Certificate{NotBefore: time.Now().AddDate(0, 0, v.from), NotAfter: time.Now().AddDate(0, 0, v.to)}
	for name, block := range map[string]*pem.Block{
		"tls.crt": {Type: "CERTIFICATE", Bytes: must(x509.CreateCertificate(rand.Reader, c, c, public, key))},
		"tls.key": {Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))},
	} {
		write(t, filepath.Join(dir, name), string(pem.EncodeToMemory(block)))
	}
}

func TestWhichCertificateAMachineGets(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		machine, directory validity
		byCertbot          bool // otherwise an installation has put the machine's certificate there
		wantKept           bool
	}{
		"a renewal":                        {machine: validity{-60, 30}, directory: validity{0, 90}},
		"a leaked key that lasts longer":   {machine: validity{-10, 355}, directory: validity{0, 90}},
		"a wrong certificate is withdrawn": {machine: validity{0, 90}, directory: validity{-30, 60}},
		"a leaked key of certbot":          {machine: validity{-10, 355}, directory: validity{0, 90}, byCertbot: true},
		"that of certbot has expired":      {machine: validity{-95, -5}, directory: validity{-100, 265}, byCertbot: true},

		"certbot has renewed": {machine: validity{0, 90}, directory: validity{-60, 30}, byCertbot: true, wantKept: true},
		"certbot follows a long-lived certificate": {
			machine: validity{0, 90}, directory: validity{-30, 335}, byCertbot: true, wantKept: true},
		"the directory's has expired":       {machine: validity{-10, 80}, directory: validity{-100, -10}, wantKept: true},
		"a newer one has expired meanwhile": {machine: validity{-30, 335}, directory: validity{-8, -2}, wantKept: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir, a := runningMachine(t)
			a.opts.Replace = true
			if c.byCertbot {
				writeKeyPair(t, a.Etc, c.machine)
			} else {
				writeKeyPair(t, dir, c.machine)
				a.install(dir)
			}
			writeKeyPair(t, dir, c.directory)

			want, wantName := tree(t, dir), ""
			if c.wantKept {
				want, wantName = tree(t, a.Etc), a.path("tls.crt")
			}
			for range 2 {
				done, got := a.install(dir), tree(t, a.Etc)
				if done.Kept != wantName || got["tls.crt"] != want["tls.crt"] || got["tls.key"] != want["tls.key"] {
					t.Fatalf("the installation says that it kept %q, want %q and the matching files", done.Kept, wantName)
				}
			}
		})
	}
}

func TestCertificateOfCertbotIsReplacedOnceItIsDeleted(t *testing.T) {
	t.Parallel()
	dir, a := runningMachine(t)
	writeKeyPair(t, a.Etc, validity{from: 0, to: 90})
	a.install(dir) // needs no --replace

	if err := os.Remove(a.path("tls.crt")); err != nil {
		t.Fatal(err)
	}
	a.opts.Replace = true
	wantFiles(t, "after the deletion", a.install(dir), a.path("tls.crt"), a.path("tls.key"))
}
